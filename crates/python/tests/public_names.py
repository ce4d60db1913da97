"""Lists the public names of the package, one fact per line.

`make record-release` runs `public_names.py DIRECTORY` on a release's `crates/python`, which need not be built. It
fails if that package would break a program that was written against an earlier release.
"""

import inspect
import pkgutil
import sys
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Literal, get_args, get_origin

RELEASED = Path(__file__).resolve().parents[3] / "tests/it/compatibility/names/python.txt"

# The special methods that programs use through syntax or built-in functions.
PROTOCOLS = {f"__{name}__" for name in ("enter", "exit", "aenter", "aexit", "iter", "next", "aiter", "anext", "bool")}


def public_names(plugin):
    """Returns the names of the package, and of its pytest plugin."""
    package = import_module("quorate")
    inner = [module.name for module in pkgutil.iter_modules(package.__path__) if not module.name.startswith("_")]
    modules = [package, *(import_module(f"quorate.{name}") for name in inner)]
    exports = {f"{module.__name__}.{name}": getattr(module, name) for module in modules for name in module.__all__}
    exports["quorate.__version__"] = package.__version__
    names = {module.__name__ for module in modules} | set(of_plugin(plugin))
    for name, value in exports.items():
        names.update(of_value(name, value))
        if inspect.isclass(value) and name.endswith(f".{value.__name__}"):
            names.update(of_class(name, value))
    return names


def of_plugin(plugin):
    for value in vars(plugin).values():
        if type(value).__name__ == "FixtureFunctionDefinition":
            yield f"fixture {value.name}"
    markers = []
    plugin.pytest_configure(SimpleNamespace(addinivalue_line=lambda _, line: markers.append(line)))
    yield from (f"marker {line.partition('(')[0]}" for line in markers)


def of_value(name, value):
    yield name
    yield from (f"{name} allows {choice}" for choice in choices(value))
    if inspect.isfunction(value) or inspect.ismethod(value):
        yield f"{name} is {'async' if inspect.iscoroutinefunction(value) else 'a function'}"
        yield from of_parameters(name, value)
    elif inspect.isclass(value) and inspect.isfunction(value.__init__):
        yield from of_parameters(name, value.__init__)


def choices(alias):
    if get_origin(alias) is Literal:
        return [repr(value) for value in get_args(alias)]
    return [choice for part in get_args(alias) for choice in choices(part) or [part.__name__]]


def of_class(name, cls):
    members = set()
    for base in cls.__mro__[:-1]:
        if base is not cls and (base.__module__ == "builtins" or base.__name__ in import_module("quorate").__all__):
            yield f"{name} extends {base.__name__}"
        if base.__module__.startswith("quorate"):
            members.update(vars(base), inspect.get_annotations(base))
    yield from (f"{name}.{member}" for member in members & PROTOCOLS)
    for member in members:
        if not member.startswith("_"):
            yield from of_value(f"{name}.{member}", getattr(cls, member, None))


def of_parameters(name, function):
    parameters = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    for position, each in enumerate(parameters):
        if each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD):
            yield f"{name} takes {each.name} at position {position}"
        if each.kind in (each.KEYWORD_ONLY, each.POSITIONAL_OR_KEYWORD):
            yield f"{name} takes {each.name} by keyword"
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"{name} takes {each.kind.description} arguments"
        elif each.default is each.empty:
            yield f"{name} requires {each.name}"


def released_names():
    return set(RELEASED.read_text().splitlines())


def missing_names(found):
    """Returns the released names that `found` lacks. A required parameter may become optional."""
    return sorted(name for name in released_names() - found if " requires " not in name)


def new_requirements(found):
    """Returns the parameters that released functions did not require, but require in `found`."""
    released = released_names()
    return sorted(name for name in found - released if " requires " in name and name.split()[0] in released)


class Extension:
    """Replaces the compiled module, which has no public names. Each attribute is a type that annotations can use."""

    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        return list


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    sys.modules["quorate._native"] = Extension()
    names = public_names(import_module("quorate._fixture"))

    if breaks := missing_names(names) + new_requirements(names):
        sys.exit("missing, or newly required:\n" + "\n".join(breaks))
    print(*sorted(names), sep="\n")
