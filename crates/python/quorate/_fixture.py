"""The plugin that pytest loads wherever the package is installed."""

from collections.abc import Iterator

import pytest

from .testing import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "quorate_cluster(nodes=3, tls=False): the options of the test's cluster")


@pytest.fixture
def quorate_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster for this test alone, whose members it can kill, pause and isolate."""
    marker = request.node.get_closest_marker("quorate_cluster")
    with Cluster(*marker.args, **marker.kwargs) if marker else Cluster() as cluster:
        yield cluster
