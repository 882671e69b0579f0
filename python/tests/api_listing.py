"""Lists the public names and signatures of the package, one on each line.

At a release, `python tests/api_listing.py > tests/released_api.txt` pins them.
"""

import ast
import dataclasses
import importlib
import inspect
import re
import textwrap

# Without `__all__`, a module has the given names.
MODULES = {
    "concord_kv": None,
    "concord_kv.aio": None,
    "concord_kv.limits": None,
    "concord_kv.django.sessions": ["SessionStore"],
}
# Settings and tests refer to these by name. Celery, kombu, Django and pytest define how they are called.
PLUGINS = {
    "concord_kv.celery": ["Backend", "ResultLost", "StoreFull", "Transport"],
    "concord_kv.django.cache": ["Cache"],
    "concord_kv.pytest_plugin": ["concord", "concord_directory", "concord_redirect"],
}
PROTOCOLS = {"__enter__", "__exit__", "__iter__", "__next__", "__bool__"}
PROTOCOLS |= {"__aenter__", "__aexit__", "__aiter__", "__anext__", "__await__"}


def is_public(name):
    return not name.startswith("_") or name in PROTOCOLS


def own_classes(cls):
    return [base for base in cls.__mro__ if base.__module__.startswith("concord_kv")]


def members(cls):
    """Returns the methods and properties that this package gives a class."""
    names = {name for base in own_classes(cls) for name in vars(base) if is_public(name)}
    return {name: inspect.getattr_static(cls, name) for name in sorted(names)}


def assigned_attributes(cls):
    for base in own_classes(cls):
        if "__init__" in vars(base) and not dataclasses.is_dataclass(base) and inspect.isfunction(base.__init__):
            for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(base.__init__)))):
                is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
                if is_assigned and ast.unparse(node.value) == "self" and is_public(node.attr):
                    yield node.attr


def signature(function):
    """Shows the parameters without their types, and the outermost type of the result."""
    found = inspect.signature(function)
    parameters = [one.replace(annotation=one.empty) for one in found.parameters.values()]
    result = found.return_annotation
    result = result if isinstance(result, str) else inspect.formatannotation(result)
    result = re.sub(r"\[.*\]|\b\w+\.", "", result)
    waits = "async " if inspect.iscoroutinefunction(function) else ""
    return f"{waits}def {inspect.Signature(parameters)} -> {result}"


def describe_class(path, cls):
    yield path, "class"
    for base in cls.__mro__[1:-1]:
        if base.__module__ == "builtins" or issubclass(base, Exception):
            yield f"{path}<{base.__name__}>", "base"
    # Handles make the other objects.
    is_constructed = dataclasses.is_dataclass(cls) or issubclass(cls, (Exception, list)) or ".limits" in path
    if is_constructed and inspect.isfunction(cls.__init__):
        yield f"{path}.__init__", signature(cls.__init__)
    for name in sorted(set(assigned_attributes(cls))):
        yield f"{path}.{name}", "attribute"
    for name, member in members(cls).items():
        function = getattr(member, "__func__", member)
        yield f"{path}.{name}", signature(function) if inspect.isfunction(function) else "attribute"


def listing():
    found = {}
    for module_name, names in MODULES.items():
        module = importlib.import_module(module_name)
        for name in names or module.__all__:
            item, path = getattr(module, name), f"{module_name}.{name}"
            found.update(describe_class(path, item) if inspect.isclass(item) else [(path, signature(item))])
    for module_name, names in PLUGINS.items():
        module = importlib.import_module(module_name)
        found.update((f"{module_name}.{name}", "plugin") for name in names if hasattr(module, name))
    return found


if __name__ == "__main__":
    for path, description in listing().items():
        print(f"{path}: {description}")
