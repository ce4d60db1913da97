"""The table of the contract. Each row is a scenario that runs unchanged on every library."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

LIBRARIES = ("rust", "python", "go")


@dataclass(frozen=True)
class Row:
    name: str
    scenario: Callable
    is_long: bool
    # The number of members, and their further flags.
    size: int = 1
    flags: Sequence[str] = ()
    # Whether the members require TLS, with a certificate from each client.
    tls: bool = False
    # Whether each library gets a cluster of its own, because they would disturb or hide each other.
    apart: bool = False
    # Whether the row keeps a core busy. Such rows run one at a time.
    is_heavy: bool = False
    # For each library that cannot run the row, the command or argument that its adapter must report as unsupported.
    lacks: Mapping[str, str] = field(default_factory=dict)


ROWS: dict[str, Row] = {}


def row(*variants, long=False, **settings):
    """Adds a scenario to the table. The settings are fields of `Row`.

    The scenario gets the cluster, a `Library`, and the words of one variant. Each variant is a row of its own.
    `long` gives rows the mark `pytest.mark.long`, which keeps them out of CI. It is either a boolean or some variants.

    The libraries run side by side, so a scenario must not change the cluster itself. Instead, it yields a function.
    Once all libraries have reached that point, the function is called once, and each `yield` returns its result.
    """

    def add(scenario):
        assert inspect.getdoc(scenario), f"{scenario.__name__} must say what holds"
        assert isinstance(long, bool) or set(long) <= set(variants), f"{scenario.__name__} lacks a variant in {long}"
        subject = scenario.__module__.rpartition(".")[2]
        for variant in variants or [""]:
            name = "-".join([f"{subject}.{scenario.__name__}", *variant.split()])
            is_long = long if isinstance(long, bool) else variant in long
            ROWS[name] = Row(name, partial(_play_variant, scenario, variant.split()), is_long, **settings)
        return scenario

    return add


def meet():
    """A scenario yields this function only to wait for the other libraries."""


def _play_variant(scenario, words, cluster, library):
    if steps := scenario(cluster, library, *words):
        yield from steps
