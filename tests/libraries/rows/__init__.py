"""The promises that all libraries keep, with one module per subject. Importing a module adds its rows to the table."""

from . import (  # noqa: F401
    answers,
    closing,
    costs,
    failover,
    leases,
    limits,
    load,
    locks,
    ranges,
    refusals,
    renewals,
    sessions,
    settings,
    sharing,
    watches,
)
