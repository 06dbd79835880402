"""A client of etcd's v3 API that speaks both gRPC and the JSON gateway.

A request is a dictionary with the protocol's field names. An answer has the form that the gateway gives it:
64-bit integers are strings, bytes are in Base64, and fields with default values are absent.
"""

import base64
import contextlib
import http.client
import json
import queue
import socket
import threading
from collections.abc import Iterator
from typing import Any

import grpc
from etcd3.etcdrpc import rpc_pb2
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory  # type: ignore[import-untyped]

Message = dict[str, Any]

WAIT_SECONDS_MAX = 30
UNPREDICTABLE = {"cluster_id", "member_id", "raft_term"}
HTTP_STATUS = {3: 400, 5: 404, 8: 429, 9: 400, 11: 400}
METHODS = {
    "Range": ("KV", "kv/range"),
    "Put": ("KV", "kv/put"),
    "DeleteRange": ("KV", "kv/deleterange"),
    "Txn": ("KV", "kv/txn"),
    "Compact": ("KV", "kv/compaction"),
    "LeaseGrant": ("Lease", "lease/grant"),
    "LeaseRevoke": ("Lease", "lease/revoke"),
    "LeaseKeepAlive": ("Lease", "lease/keepalive"),
    "LeaseTimeToLive": ("Lease", "lease/timetolive"),
    "LeaseLeases": ("Lease", "lease/leases"),
    "Watch": ("Watch", "watch"),
}


def message_classes() -> dict[str, tuple[Any, Any]]:
    """The request and answer of each method, from python3-etcd3's stubs, which predate explicit watch ids."""
    pool = descriptor_pool.DescriptorPool()
    for source in *rpc_pb2.DESCRIPTOR.dependencies, rpc_pb2.DESCRIPTOR:
        file = descriptor_pb2.FileDescriptorProto.FromString(source.serialized_pb)
        for message in file.message_type:
            if message.name == "WatchCreateRequest" and all(f.name != "watch_id" for f in message.field):
                message.field.add(name="watch_id", number=7, type="TYPE_INT64", label="LABEL_OPTIONAL")
        pool.Add(file)
    build = message_factory.MessageFactory(pool).GetPrototype
    classes = {}
    for name, (service, _) in METHODS.items():
        method = pool.FindServiceByName(f"etcdserverpb.{service}").methods_by_name[name]
        classes[name] = build(method.input_type), build(method.output_type)
    return classes


CLASSES = message_classes()


def to_base64(value: bytes) -> str:
    return base64.b64encode(value).decode()


def from_field(field: Any, value: Any) -> Any:
    if field.type == field.TYPE_MESSAGE:
        return from_protobuf(value)
    if field.type == field.TYPE_BYTES:
        return to_base64(value)
    if field.type == field.TYPE_ENUM:
        return field.enum_type.values_by_number[value].name
    return value if field.type == field.TYPE_BOOL else str(value)


def from_protobuf(message: Any) -> Message:
    return {
        field.name: [from_field(field, each) for each in value]
        if field.label == field.LABEL_REPEATED
        else from_field(field, value)
        for field, value in message.ListFields()
        if field.name not in UNPREDICTABLE
    }


def from_json(text: bytes) -> Message:
    def predictable(pairs: list[tuple[str, Any]]) -> Message:
        return {name: value for name, value in pairs if name not in UNPREDICTABLE}

    try:
        return json.loads(text, object_pairs_hook=predictable)
    except ValueError:
        return {"message": f"not JSON: {text[:200]!r}"}


def to_json(request: Message) -> bytes:
    return json.dumps(request, default=to_base64).encode()


def revision_of(answer: Message) -> int:
    return int(answer.get("header", {}).get("revision", 0))


class Node:
    """The connections to one port."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS_MAX)
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        channel = grpc.insecure_channel(f"127.0.0.1:{port}", options)
        self.calls = {}
        for name, (service, _) in METHODS.items():
            request, answer = CLASSES[name]
            kind = channel.stream_stream if name in ("Watch", "LeaseKeepAlive") else channel.unary_unary
            path = f"/etcdserverpb.{service}/{name}"
            self.calls[name] = kind(path, request.SerializeToString, answer.FromString)

    def ask(self, protocol: str, method: str, request: Message) -> Message:
        """An error is an answer with a code and a message."""
        return self.ask_grpc(method, request) if protocol == "grpc" else self.ask_json(method, request)

    def ask_grpc(self, method: str, request: Message) -> Message:
        call, message = self.calls[method], CLASSES[method][0](**request)
        try:
            if method != "LeaseKeepAlive":
                return from_protobuf(call(message, timeout=WAIT_SECONDS_MAX))
            answers = [from_protobuf(each) for each in call(iter([message]), timeout=WAIT_SECONDS_MAX)]
            return answers[0] if len(answers) == 1 else {"answers": answers}
        except grpc.RpcError as error:
            return {"code": error.code().value[0], "message": error.details()}

    def ask_json(self, method: str, request: Message) -> Message:
        try:
            self.http.request("POST", f"/v3/{METHODS[method][1]}", to_json(request))
            response = self.http.getresponse()
            answer = from_json(response.read())
        except (OSError, http.client.HTTPException) as error:
            self.http.close()
            return {"code": grpc.StatusCode.UNAVAILABLE.value[0], "message": repr(error)}
        if response.status == 200:
            return answer.get("result", {"not a result": answer}) if method == "LeaseKeepAlive" else answer
        error_answer = {"code": answer.get("code"), "message": answer.get("message")}
        status = 400 if response.status == 412 else response.status
        if status != HTTP_STATUS.get(answer.get("code", 0)):
            error_answer["HTTP status"] = status
        return error_answer


class Stream:
    """A watch stream, whose answers a thread collects. A JSON stream carries only one request."""

    def __init__(self, node: Node, protocol: str) -> None:
        self.node, self.protocol = node, protocol
        self.requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.answers: queue.SimpleQueue[Message] = queue.SimpleQueue()
        if protocol == "grpc":
            self.call = node.calls["Watch"](iter(self.requests.get, None))
            self.collect(map(from_protobuf, self.call))

    def send(self, request: Message) -> None:
        if self.protocol == "grpc":
            self.requests.put(CLASSES["Watch"][0](**request))
            return
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port)
        connection.request("POST", "/v3/watch", to_json(request))
        self.socket = connection.sock

        def answers() -> Iterator[Message]:
            with contextlib.closing(connection):
                for answer in map(from_json, connection.getresponse()):
                    yield answer.get("result", {"ended": answer})

        self.collect(answers())

    def collect(self, answers: Iterator[Message]) -> None:
        def run() -> None:
            try:
                for answer in answers:
                    self.answers.put(answer)
                self.answers.put({"ended": "without an error"})
            except (grpc.RpcError, OSError, http.client.HTTPException) as error:
                self.answers.put({"ended": repr(error)})

        threading.Thread(target=run, daemon=True).start()

    def close(self) -> None:
        if self.protocol == "grpc":
            self.requests.put(None)
            self.call.cancel()
        else:
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RDWR)
