"""Run several copies beside `quorate cluster start`. One leads, and another takes over when it ends."""

import os

import quorate


def work(leadership: quorate.Leadership) -> None:
    while True:
        leadership.put("heartbeat", str(os.getpid()))
        print("leading with token", leadership.token, flush=True)
        leadership.sleep(0.5)


quorate.connect().lead("scheduler", work, value=str(os.getpid()))
