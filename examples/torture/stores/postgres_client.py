"""A client of PostgreSQL for `quorate torture --workload append`. Its argument is the isolation level."""

import json
import os
import sys
from typing import Any

import psycopg2
from psycopg2.extensions import TransactionRollbackError

CREATE = "create table if not exists lists (key text primary key, elements text[])"
READ = "select elements from lists where key = %(key)s"
APPEND = """insert into lists values (%(key)s, array[%(value)s])
on conflict (key) do update set elements = lists.elements || excluded.elements"""


class Client:
    def __init__(self) -> None:
        self.connection: Any = None

    def connect(self) -> None:
        host, port = os.environ["QUORATE_ENDPOINTS"].split(":")
        self.connection = psycopg2.connect(host=host, port=port, user="postgres", connect_timeout=5)
        self.connection.set_session(isolation_level=sys.argv[1].replace("-", " "))

    def run(self, request: dict[str, Any]) -> dict[str, Any]:
        if not self.connection or self.connection.closed:
            self.connect()

        # The block is one transaction.
        with self.connection, self.connection.cursor() as cursor:
            if request["f"] == "start":
                cursor.execute(CREATE)
                return {}

            lists = []
            for step in request["steps"]:
                cursor.execute(READ if step["f"] == "read" else APPEND, step)
                if step["f"] == "read":
                    row = cursor.fetchone()
                    lists.append(row[0] if row else [])
            return {"lists": lists}


client = Client()
for request in map(json.loads, sys.stdin):
    try:
        answer = client.run(request)
    except TransactionRollbackError as error:
        # The server has rolled the transaction back, because of a conflict or a deadlock.
        answer = {"outcome": "fail", "error": str(error)}
    except psycopg2.Error as error:
        answer = {"outcome": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)
