"""What no JSON Schema can say about arguments of the examples."""

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    body = said(case.body)
    # 5.0 == 5
    if repr(body) != repr(case.body):
        case.body = body


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """Drops the two kinds of request that the host accepts on purpose, although the document does not describe them."""
    if "negative_data_rejection" not in failure.checks:
        return True
    # A message is accepted before its guest sees it. An argument that the guest then rejects makes it a dead letter.
    is_message = case.path.startswith("/v1/send/")
    # Client generators cannot handle a body that is either an object or an array.
    is_positional = isinstance(case.body, list)
    return not (is_message or is_positional)


def said(value):
    if isinstance(value, dict):
        return {name: said(part) for name, part in value.items()}
    if isinstance(value, list):
        return [said(part) for part in value]
    # For a JSON Schema 5.0 is an integer; for a guest in Rust it isn't.
    if isinstance(value, float) and value.is_integer():
        return int(value)
    # Texts may be keys of other grains, and a key isn't empty.
    return "x" if value == "" else value
