"""The generator, with names and schemas that Python cannot take as they are."""

import sys
import types
import typing
import unittest

from granary_client import Client
from granary_client.generate import generate

TEXT, INTEGER = {"type": "string"}, {"type": "integer"}
HOSTILE = '"""\nraise SystemExit(\'ran\')\n\\"""\\\x00\u2028'


def record(properties, **rest):
    return {"type": "object", "properties": properties, "required": list(properties), **rest}


def method(name, params=(), **rest):
    return {"name": name, "kind": "write", "params": [{"name": name, "schema": TEXT, "required": True} for name in params], **rest}


def load(*descriptions):
    module = sys.modules["generated"] = types.ModuleType("generated")
    module.source = generate(descriptions)
    exec(module.source, module.__dict__)
    return module


class Generated(unittest.TestCase):
    def test_text_stays_text(self):
        schema = record({HOSTILE: {"const": HOSTILE, "description": HOSTILE}}, title=HOSTILE, description=HOSTILE)
        module = load({"type": "a", "doc": HOSTILE, "methods": [method("m", doc=HOSTILE, result=schema, error={"const": HOSTILE})]})
        self.assertEqual([line.strip(" ") for line in module.A.__doc__.strip(" \n").split("\n")], HOSTILE.strip().split("\n"))
        [named] = [value for value in vars(module).values() if typing.is_typeddict(value)]
        self.assertEqual(typing.get_type_hints(named), {HOSTILE: typing.Literal[HOSTILE]})

    def test_each_name_becomes_a_distinct_identifier_and_is_sent_as_it_was(self):
        names = ["getHTTPUrl", "get_http_url", "class", "list", "self", "typed", "_type", "2fa", "a.b", "-", "send"]
        methods = [method(name, names, result={"type": "array", "items": TEXT}) for name in names]
        module = load({"type": "any", "idempotency_window": "2h", "methods": methods}, {"type": "none", "methods": []})
        expected = ["get_http_url", "get_http_url2", "class_", "list", "self_", "typed_", "type", "n2fa", "a_b", "n", "send"]
        with Client("http://127.0.0.1:1") as client:
            grain = module.Any_(client, "key")
            for name, member in zip(names, expected, strict=True):
                call = getattr(grain, member)._call(**dict(zip(expected, names, strict=True)))
                self.assertEqual((call.method, call.args, call.window), (name, {name: name for name in names}, 7200))
        self.assertIn("typed.Args['builtins.list[str]']", module.source)
        self.assertEqual(module.None_._type, "none")

    def test_recursive_nullable_and_shared_types(self):
        tree = record({"children": {"type": "array", "items": {"$ref": "#"}}}, title="Tree")
        link = record({"next": {"anyOf": [{"$ref": "#/$defs/Link"}, {"type": "null"}]}})
        links = {"type": "object", "additionalProperties": {"$ref": "#/$defs/Link"}, "$defs": {"Link": link}}
        item = record({"sku": TEXT, "count": INTEGER}, title="Item") | {"required": ["sku"]}
        results = [tree, links, item, item | {"type": ["object", "null"], "description": "Another"}, record({}, title="Item")]
        module = load({"type": "a", "methods": [method(f"m{at}", result=result) for at, result in enumerate(results)]})
        self.assertEqual(typing.get_type_hints(module.Tree), {"children": list[module.Tree]})
        self.assertEqual(typing.get_type_hints(module.Link), {"next": module.Link | None})
        self.assertEqual(typing.get_type_hints(module.Item, include_extras=True), {"sku": str, "count": typing.NotRequired[int]})
        for annotation in ["dict[str, Link]", "Item | None", "Item2"]:
            self.assertIn(f"typed.Args[{annotation!r}]", module.source)

    def test_internal_methods_are_left_out(self):
        module = load({"type": "a", "methods": [method("expire", visibility="internal"), method("page", http=True)]})
        self.assertFalse(hasattr(module.A, "expire") or hasattr(module.A, "page"))

    def test_optional_keys_are_known_at_run_time(self):
        for key in ["next", "not-an-identifier"]:
            link = record({"int": TEXT, "id": INTEGER, key: {"$ref": "#"}}, title="Link", required=["int", "id"])
            link = load({"type": "a", "methods": [method("m", result=link)]}).Link
            self.assertEqual((link.__required_keys__, link.__optional_keys__), ({"int", "id"}, {key}))
            self.assertEqual(typing.get_type_hints(link), {"int": str, "id": int, key: link})
