"""Adapts Schemathesis to requests that would otherwise stay open, and gives it jobs to settle."""

import os

import requests
import schemathesis

TOPIC = os.environ["SKYLARK_URL"] + "/topics/orders"
KEYS = ("admin", "admin-secret")


@schemathesis.hook
def before_call(context: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict) -> None:
    kwargs["hooks"] = {"response": truncate_stream}
    if not isinstance(case.query, dict):
        return
    wait_ms = str(case.query.get("waitMs", 20_000))
    if case.path.endswith("/receive") and wait_ms.isdecimal() and wait_ms.isascii() and int(wait_ms) <= 60_000:
        case.query["waitMs"] = 0
        requests.post(TOPIC, data="job", auth=KEYS, timeout=30)
    if case.query.get("receipt") == "RECEIPT":
        requests.post(TOPIC, data="job", auth=KEYS, timeout=30)
        batch = requests.post(f"{TOPIC}/groups/billing/receive", auth=KEYS, timeout=30).json()
        case.query["receipt"] = batch["messages"][0]["receipt"]


def truncate_stream(response: requests.Response, **_: object) -> None:
    """Replaces the endless body of an event stream with its first chunk."""
    if response.headers.get("Content-Type", "").startswith("text/event-stream"):
        response._content = next(response.iter_content(None), b"")
        response.close()
