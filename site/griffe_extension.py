"""Adapts the Python package for its reference: it hides private details, and puts the names in reading order."""

import griffe

_ASYNCIO = ("concord_kv.aio", "concord_kv._aio_registry")
_BLOCKING = ("concord_kv._blocking", "concord_kv._blocking_registry")
_INTERFACES = (*_BLOCKING, "concord_kv._shared", *_ASYNCIO)
_READING_ORDER = (*_BLOCKING, "concord_kv._names", "concord_kv._results", "concord_kv._errors")


class PublicView(griffe.Extension):
    def on_class_members(self, *, cls: griffe.Class, **_: object) -> None:
        if cls.module.path in _INTERFACES:
            # Only a handle makes these objects.
            cls.members.pop("__init__", None)
        elif cls.module.path.startswith("concord_kv.celery."):
            # Only Celery and kombu call these classes.
            cls.members.clear()

    def on_attribute_instance(self, *, attr: griffe.Attribute, **_: object) -> None:
        """The heading already says that it is an attribute."""
        attr.labels -= {"class-attribute", "instance-attribute"}

    def on_function(self, *, func: griffe.Function, **_: object) -> None:
        """Shows the value of a default, instead of the name of a private constant."""
        for parameter in func.parameters:
            if isinstance(parameter.default, griffe.ExprName) and parameter.default.name.endswith("_DEFAULT"):
                parameter.default = func.module[parameter.default.name].value

    def on_module(self, *, mod: griffe.Module, **_: object) -> None:
        members = [mod[str(name)] for name in mod.exports or () if mod.path in ("concord_kv", "concord_kv.aio")]
        if mod.path == "concord_kv":
            members.sort(key=lambda member: (_READING_ORDER.index(member.module.path), member.lineno))
        else:
            # The others are the results and exceptions of `concord_kv`. The search would find each one twice.
            members = [member for member in members if member.module.path in _ASYNCIO]
            members.sort(key=lambda member: (_ASYNCIO.index(member.module.path), member.lineno))
        if members:
            mod.exports = [member.name for member in members]
