"""Calls the test server with grpcio, and prints the code and the replies of each call.

Usage: client.py ADDRESS METHOD TIMEOUT_SECONDS TEXT CALLS
"""

import json
import sys

import grpc

address, method, timeout, text, calls = sys.argv[1:]
retry_policy = {
    "maxAttempts": 5,
    "initialBackoff": "0.001s",
    "maxBackoff": "0.001s",
    "backoffMultiplier": 1,
    "retryableStatusCodes": ["RESOURCE_EXHAUSTED", "UNAVAILABLE"],
}
config = {"methodConfig": [{"name": [{}], "retryPolicy": retry_policy}]}
options = [("grpc.service_config", json.dumps(config)), ("grpc.enable_http_proxy", 0)]

with grpc.insecure_channel(address, options) as channel:
    grpc.channel_ready_future(channel).result(timeout=30)
    # A unary call is the same on the wire as a stream of one reply.
    call = channel.unary_stream(f"/greenroom.test.Echo/{method}")
    # A protobuf message with a string of up to 127 bytes in field 1.
    request = bytes([0x0A, len(text)]) + text.encode()
    for _ in range(int(calls)):
        replies, stream = [], call(request, timeout=float(timeout))
        try:
            for reply in stream:
                replies.append(reply[2:].decode())
        except grpc.RpcError:
            pass
        print(stream.code().name, *replies)
