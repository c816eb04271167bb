"""Makes the calls of calls.json by POST and by GET, with clients that two generators made for Python.

Usage: clients.py URL. The packages `httpx_client` (openapi-python-client) and `urllib_client` (OpenAPI Generator) must be
on the path.
"""

import enum
import importlib
import json
import pathlib
import sys
from collections.abc import Callable
from typing import Any

import httpx_client
import urllib_client

URL = sys.argv[1]
Arguments = dict[str, Any]


def plain(value: Any) -> Any:
    """A result as plain JSON data."""
    if hasattr(value, "to_dict"):
        return plain(value.to_dict())
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, list):
        return [plain(item) for item in value]
    if isinstance(value, dict):
        return {name: plain(item) for name, item in value.items()}
    return value


def class_name(name: str) -> str:
    return name.title().replace("_", "")


def with_httpx(operation: str, arguments: Arguments) -> Any:
    models = importlib.import_module("httpx_client.models")
    api = importlib.import_module(f"httpx_client.api.signatures.{operation}")
    if operation.startswith("post"):
        arguments = {"body": getattr(models, class_name(f"{operation}_body")).from_dict(arguments)}
    elif "size" in arguments:
        arguments = {**arguments, "size": getattr(models, class_name(f"{operation}_size"))(arguments["size"])}
    response = api.sync_detailed("httpx", client=httpx_client.Client(URL), **arguments)
    assert response.status_code == 200, response.content
    return response.parsed


def with_urllib(operation: str, arguments: Arguments) -> Any:
    api = urllib_client.SignaturesApi(urllib_client.ApiClient(urllib_client.Configuration(host=URL)))
    if operation.startswith("post") and arguments:
        body = f"{operation}_request"
        arguments = {body: getattr(urllib_client, class_name(body)).from_dict(arguments)}
    return getattr(api, operation)(key="urllib", **arguments)


def in_query(parameters: list[dict[str, Any]], arguments: Arguments) -> Arguments:
    """The arguments of a GET, with JSON text where the document asks for it."""
    found = {}
    for parameter in parameters:
        name = parameter.get("name", "").removesuffix(".json")
        if name in arguments:
            is_json = "contentMediaType" in parameter["schema"]
            found[parameter["name"].replace(".", "_")] = json.dumps(arguments[name]) if is_json else arguments[name]
    return found


def check(send: Callable[[str, Arguments], Any], paths: dict[str, Any]) -> list[str]:
    failures = []
    for call in json.loads(pathlib.Path(__file__).with_name("calls.json").read_text()):
        operations = paths["/v1/grains/signatures/{key}/" + call["method"]]
        for verb in {"post", "get"} & set(operations):
            arguments = call["arguments"]
            if verb == "get":
                arguments = in_query(operations[verb]["parameters"], arguments)
            try:
                result = plain(send(operations[verb]["operationId"], arguments))
            except Exception as error:
                result = repr(error)
            if result != call["result"]:
                failures.append(f"{send.__name__}, {verb} {call}: {result}")
    return failures


def main() -> None:
    paths = httpx_client.Client(URL).get_httpx_client().get("/v1/openapi.json").json()["paths"]
    sys.exit("\n".join(check(with_httpx, paths) + check(with_urllib, paths)) or None)


main()
