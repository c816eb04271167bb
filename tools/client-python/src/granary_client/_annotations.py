"""Turns JSON Schemas into Python annotations, with a `TypedDict` or an alias for each named type.

Text from a schema reaches the output only through `repr`, `identifier` and `docstring`, so it never becomes code.
"""

import json
import keyword
from collections.abc import Collection
from typing import Any
from urllib.parse import unquote

PRIMITIVES = {"string": "str", "integer": "int", "number": "float", "boolean": "bool"}
RESERVED = {"Any", "Literal", "Never", "NotRequired", "TypeAlias", "TypedDict", "builtins", "typed", "self"}


def words(name: str) -> list[str]:
    """Splits `getHTTPUrl` or `by-owner` into its words."""
    text = "".join(char if char.isascii() and char.isalnum() else " " for char in name)
    spaced = ""
    for before, char, after in zip(f" {text}", text, f"{text[1:]} ", strict=False):
        begins = char.isupper() and (not before.isupper() or after.islower())
        spaced += f" {char}" if begins else char
    return spaced.split()


def camel_case(name: str) -> str:
    return "".join(word[0].upper() + word[1:] for word in words(name))


def identifier(name: str, taken: set[str]) -> str:
    """Returns a valid name that is not yet in `taken`, and adds it there. `name` has only ASCII letters, digits and `_`."""
    base = name if name[:1].isalpha() else f"n{name}"
    base += "_" if keyword.iskeyword(base) or base in RESERVED else ""
    unique, number = base, 1
    while unique in taken:
        number += 1
        unique = f"{base}{number}"
    taken.add(unique)
    return unique


def snake_case(name: str, taken: set[str]) -> str:
    return identifier("_".join(words(name)).lower(), taken)


def quoted(annotation: str) -> str:
    """Defers an annotation's evaluation. `from __future__ import annotations` would hide `NotRequired` from a `TypedDict`."""
    return annotation if set(annotation.split(" | ")) <= {"Any", "None", *PRIMITIVES.values()} else repr(annotation)


def docstring(text: object, indent: str) -> list[str]:
    if not isinstance(text, str) or not text.strip():
        return []
    escaped = "".join(char if char.isprintable() and char != "\\" or char == "\n" else repr(char)[1:-1] for char in text.strip())
    lines = ('"""' + escaped.replace('"', '\\"') + ('\n"""' if "\n" in escaped else '"""')).split("\n")
    return [f"{indent}{line}".rstrip() for line in lines]


class Annotations:
    """The named types of one module, each once. `shadowed` are the names of classes' members, which hide built-in types."""

    def __init__(self, taken: set[str], shadowed: Collection[str]) -> None:
        self.declarations: list[str] = []
        self._taken, self._shadowed = taken, shadowed
        self._names: dict[str, str] = {}

    def of(self, schema: Any, hint: str) -> str:
        """The annotation for a self-contained schema. `hint` names a type that has no title."""
        return " | ".join(self.alternatives(schema, hint))

    def alternatives(self, schema: Any, hint: str) -> list[str]:
        return self._convert(schema, schema, hint)

    def _convert(self, schema: Any, root: Any, hint: str) -> list[str]:
        """The members of a union."""
        if not isinstance(schema, dict):
            return ["Never" if schema is False else "Any"]
        if isinstance(reference := schema.get("$ref"), str):
            target = _resolve(root, reference)
            return [self._name(target, root, reference.rpartition("/")[2].strip("#") or hint)] if isinstance(target, dict) else ["Any"]
        kinds = schema.get("type")
        if isinstance(kinds, list) and "enum" not in schema:
            parts = [["None"] if kind == "null" else self._convert({**schema, "type": kind}, root, hint) for kind in kinds]
            return _union(parts)
        is_union = any(name in schema for name in ("oneOf", "anyOf", "enum"))
        if _is_record(schema) or ("title" in schema and is_union):
            return [self._name(schema, root, hint)]
        return self._unnamed(schema, root, hint)

    def _unnamed(self, schema: dict[str, Any], root: Any, hint: str) -> list[str]:
        def annotate(part: Any, suffix: str = "Item") -> str:
            return " | ".join(self._convert(part, root, hint + suffix))

        if "const" in schema or "enum" in schema:
            return _union([[_literal(value)] for value in schema.get("enum", [schema.get("const")])])
        if (parts := schema.get("oneOf") or schema.get("anyOf")) and "properties" not in schema:
            return _union([self._convert(part, root, hint + _variant(part)) for part in parts])
        if len(schema.get("allOf", [])) == 1:
            return self._convert(schema["allOf"][0], root, hint)
        match schema.get("type"):
            case "null":
                return ["None"]
            case "array" if prefix := schema.get("prefixItems"):
                # JSON has no tuples, so a result is a list.
                items = _union([self._convert(part, root, f"{hint}Item") for part in prefix])
                return [f"{self._builtin('list')}[{items[0] if len(items) == 1 else 'Any'}]"]
            case "array":
                return [f"{self._builtin('list')}[{annotate(schema.get('items'))}]"]
            case "object":
                values = [schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()]
                values = [value for value in values if isinstance(value, dict)]
                value = annotate(values[0], "Value") if len(values) == 1 and "properties" not in schema else "Any"
                return [f"{self._builtin('dict')}[{self._builtin('str')}, {value}]"]
            case str(kind) if kind in PRIMITIVES:
                return [self._builtin(PRIMITIVES[kind])]
        return ["Any"]

    def _name(self, schema: dict[str, Any], root: Any, hint: str) -> str:
        # A field's doc comment replaces that of its type, which must not make it another type.
        identity = json.dumps({**schema, "description": None}, sort_keys=True)
        if '"$ref"' in identity:
            identity += json.dumps(root, sort_keys=True)
        if identity not in self._names:
            title = schema.get("title")
            # Named first, because the type may contain itself.
            name = self._names[identity] = identifier(camel_case(title if isinstance(title, str) else hint), self._taken)
            self.declarations.append("\n".join(self._declare(name, schema, root)))
        return self._names[identity]

    def _declare(self, name: str, schema: dict[str, Any], root: Any) -> list[str]:
        doc = schema.get("description")
        if not _is_record(schema):
            is_list = isinstance(schema.get("type"), list) and "enum" not in schema
            parts = self._convert(schema, root, name) if is_list else self._unnamed(schema, root, name)
            return [f"{name}: TypeAlias = {' | '.join(parts)!r}", *docstring(doc, "")]
        fields = {}
        for key, part in schema["properties"].items():
            annotation = " | ".join(self._convert(part, root, name + (camel_case(key) if len(schema["properties"]) > 1 else "Value")))
            fields[key] = quoted(annotation) if key in schema.get("required", []) else f"NotRequired[{quoted(annotation)}]"
        if not all(key.isascii() and key.isidentifier() and not keyword.iskeyword(key) and not key.startswith("__") for key in fields):
            items = ", ".join(f"{key!r}: {annotation}" for key, annotation in fields.items())
            return [f"{name} = TypedDict({name!r}, {{{items}}})", *docstring(doc, "")]
        body = docstring(doc, "    ")
        body += [""] if body and fields else []
        for key, annotation in fields.items():
            part = schema["properties"][key]
            body += [f"    {key}: {annotation}", *docstring(isinstance(part, dict) and part.get("description"), "    ")]
        return [f"class {name}(TypedDict):", *(body or ["    pass"])]

    def _builtin(self, name: str) -> str:
        return f"builtins.{name}" if name in self._shadowed else name


def _is_record(schema: dict[str, Any]) -> bool:
    """Whether a `TypedDict` describes all of its values."""
    is_open = isinstance(schema.get("additionalProperties"), dict) or any(name in schema for name in ("oneOf", "anyOf", "allOf"))
    return schema.get("type", "object") == "object" and isinstance(schema.get("properties"), dict) and not is_open


def _variant(schema: Any) -> str:
    """The name of an enumeration's variant: its tag, or its only property."""
    properties = schema.get("properties", {}) if isinstance(schema, dict) else {}
    tags = [part["const"] for part in properties.values() if isinstance(part, dict) and isinstance(part.get("const"), str)]
    return camel_case(next(iter(tags or (properties if len(properties) == 1 else [])), ""))


def _literal(value: object) -> str:
    if value is None:
        return "None"
    return f"Literal[{value!r}]" if isinstance(value, str | int) else "Any"


def _union(parts: list[list[str]]) -> list[str]:
    members = list(dict.fromkeys(member for part in parts for member in part))
    return ["Any"] if "Any" in members else sorted(members, key=lambda member: member == "None") or ["Never"]


def _resolve(root: Any, reference: str) -> Any:
    """A host has checked that the reference points into its schema."""
    for step in reference.split("/")[1:]:
        step = unquote(step).replace("~1", "/").replace("~0", "~")
        root = root[int(step)] if isinstance(root, list) else root[step]
    return root
