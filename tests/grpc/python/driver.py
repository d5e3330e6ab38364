"""Drives the official Python client. tests/tests/grpc_clients/driver.rs describes the protocol."""

import asyncio
import itertools
import json
import os
import sys
import threading
from concurrent.futures import Future

import rocketmq
from rocketmq.grpc_protocol import FilterType

POLL_SECONDS = 5

# Clients, transactions, received messages and pending callbacks, by handle.
objects = {}
handles = itertools.count(1)
output, sys.stdout = sys.stdout, sys.stderr
output_lock = threading.Lock()
idle_loop = asyncio.new_event_loop()


def emit(**line):
    with output_lock:
        print(json.dumps(line), file=output, flush=True)


def register(value):
    handle = next(handles)
    objects[handle] = value
    return handle


def describe(message, handle):
    return {
        "handle": handle,
        "id": message.message_id,
        "topic": message.topic,
        "body": message.body.decode(),
        "tag": message.tag,
        "keys": list(message.keys),
        "properties": message.properties,
        "group": message.message_group,
        "lite": message.lite_topic,
        "deliverAt": message.delivery_timestamp,
        "priority": message.priority,
        "bornAt": message.born_timestamp,
        "attempt": message.delivery_attempt,
    }


class Callbacks(rocketmq.MessageListener, rocketmq.TransactionChecker):
    """Reports listener and checker calls, and waits until the test resolves them."""

    def __init__(self, channel):
        self.channel = channel

    def call(self, message):
        outcome = Future()
        emit(to=self.channel, result=describe(message, register(outcome)))
        return outcome.result()

    def consume(self, message):
        return rocketmq.ConsumeResult.SUCCESS if self.call(message) else rocketmq.ConsumeResult.FAILURE

    def check(self, message):
        return rocketmq.TransactionResolution.COMMIT if self.call(message) else rocketmq.TransactionResolution.ROLLBACK


def create_client(request):
    credentials = rocketmq.Credentials(request.get("user"), request.get("secret"))
    config = rocketmq.ClientConfiguration(request["endpoint"], credentials)
    topics, group, callbacks = request["topics"], request.get("group"), Callbacks(request["callbacks"])
    if "sql" in request:
        expression = rocketmq.FilterExpression(request["sql"], FilterType.SQL)
    else:
        expression = rocketmq.FilterExpression(request["tags"])
    filters = dict.fromkeys(topics, expression)
    constructors = {
        "producer": lambda: rocketmq.Producer(config, topics, callbacks, tls_enable="tls" in request),
        "simple": lambda: rocketmq.SimpleConsumer(config, group, filters, POLL_SECONDS),
        "push": lambda: rocketmq.PushConsumer(config, group, callbacks, filters, tls_enable="tls" in request),
        "liteSimple": lambda: rocketmq.LiteSimpleConsumer(topics[0], config, group, POLL_SECONDS),
        "litePush": lambda: rocketmq.LitePushConsumer(config, group, topics[0], callbacks),
    }
    return constructors[request["kind"]]()


def create_message(fields):
    message = rocketmq.Message()
    message.topic = fields["topic"]
    message.body = fields["body"].encode()
    for field, attribute in {"tag": "tag", "group": "message_group", "lite": "lite_topic", "priority": "priority"}.items():
        if field in fields:
            setattr(message, attribute, fields[field])
    if "deliverAt" in fields:
        message.delivery_timestamp = fields["deliverAt"] // 1000
    for key in fields.get("keys", []):
        # The setter adds a key.
        message.keys = key
    for name, value in fields.get("properties", {}).items():
        message.add_property(name, value)
    return message


def run(request):
    target = objects.get(request.get("target"))
    match request["op"]:
        case "open":
            client = create_client(request)
            client.startup()
            return register(client)
        case "begin":
            return register(target.begin_transaction())
        case "send":
            receipt = target.send(create_message(request["message"]), objects.get(request.get("transaction")))
            return {"id": receipt.message_id, "recallHandle": receipt.recall_handle}
        case "recall":
            return target.recall_message(request["topic"], request["recallHandle"])
        case "receive":
            messages = target.receive(request["max"], request["invisibleSeconds"]) or []
            return [describe(message, register(message)) for message in messages]
        case "ack":
            target.ack(objects[request["message"]])
        case "changeInvisible":
            target.change_invisible_duration(objects[request["message"]], request["invisibleSeconds"])
        case "subscribeLite":
            target.subscribe_lite(request["lite"])
        case "commit":
            target.commit()
        case "rollback":
            target.rollback()
        case "resolve":
            target.set_result(request["success"])
        case "close":
            target.shutdown()
        case _:
            raise ValueError("unknown operation")
    return True


def serve(request):
    # If a route arrives before the client registers its callback, the client opens its Telemetry stream on this thread.
    # That fails unless the thread has an event loop, which need not run. See "Known problems" in docs/clients/grpc.md.
    asyncio.set_event_loop(idle_loop)
    try:
        emit(to=request["id"], result=run(request))
    except Exception as error:
        emit(to=request["id"], error=f"{error!r}: {error}")


for line in sys.stdin.buffer:
    threading.Thread(target=serve, args=[json.loads(line)]).start()
os._exit(0)
