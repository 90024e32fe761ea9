"""A grpcio server for echo.proto. It prints its port, and exits when stdin closes.

Messages are raw bytes. The `script` metadata lists one action for each attempt of a call.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc


def act(context):
    metadata = dict(context.invocation_metadata())
    attempt = int(metadata.get("grpc-previous-rpc-attempts", 0))
    action, _, argument = metadata["script"].split(",")[attempt].partition(" ")
    trailers = [("attempt", str(attempt)), ("remaining", str(context.time_remaining()))]
    if action == "pushback":
        trailers.append(("grpc-retry-pushback-ms", argument))
    context.set_trailing_metadata(trailers + [("grpc-status-details-bin", b"\x08\x0e")])
    if action == "headers":
        context.send_initial_metadata([])
    if action == "hang":
        ended = threading.Event()
        if context.add_callback(ended.set):
            ended.wait()
    if action != "echo":
        context.abort(grpc.StatusCode.UNAVAILABLE, "100% süß")


def unary(request, context):
    act(context)
    return request


def client_streaming(requests, context):
    first = next(requests)
    act(context)
    return [first, *requests][-1]


def server_streaming(request, context):
    act(context)
    yield from [request, request]


def bidirectional(requests, context):
    act(context)
    yield from requests


handlers = {
    "Unary": grpc.unary_unary_rpc_method_handler(unary),
    "ClientStreaming": grpc.stream_unary_rpc_method_handler(client_streaming),
    "ServerStreaming": grpc.unary_stream_rpc_method_handler(server_streaming),
    "Bidirectional": grpc.stream_stream_rpc_method_handler(bidirectional),
}
service = grpc.method_handlers_generic_handler("greenroom.test.Echo", handlers)
server = grpc.server(ThreadPoolExecutor(8), [service])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
sys.stdin.read()
server.stop(None)
