"""Tells each caller who has called whom: by HTTP at 80, 81 and 127.0.0.1:82, and by UDP at 80. Port 7 echoes.
Port 70 resets after the first byte, 71 never reads, and 72 says a word and closes.

The argument is its version. `bad` answers with status 500, and `grpc` also serves gRPC at 90.
"""
import http.server, json, os, socket, socketserver, struct, sys, threading

VERSION = sys.argv[1]


def answer(caller, port):
    instance = os.environ.get("NOMAD_ALLOC_IP", "")
    return json.dumps({"caller": caller, "instance": instance, "port": port, "version": VERSION}).encode()


class Http(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1  # One packet: no proxy can repeat a response that is cut after its head.

    def do_GET(self):
        if self.path == "/hang":
            threading.Event().wait()
        statuses = {"/private": 401, "/fail": 503, "/fail/" + os.environ["NOMAD_ALLOC_INDEX"]: 503}
        body = answer(self.client_address[0], self.server.server_address[1])
        self.send_response(500 if VERSION == "bad" else statuses.get(self.path, 200))
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


class Datagram(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(answer(self.client_address[0], 80))


class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(self.rfile.read())


class Reset(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.recv(1)
        self.request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.request.close()


class Greeting(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.sendall(b"hello")


def call(request, context):
    if request == b"fail":
        context.abort(grpc.StatusCode.NOT_FOUND, "no such thing")
    return answer("", 90)


if VERSION == "grpc":
    import concurrent.futures, grpc

    service = grpc.method_handlers_generic_handler("Test", {"Call": grpc.unary_unary_rpc_method_handler(call)})
    rpc = grpc.server(concurrent.futures.ThreadPoolExecutor(), [service])
    rpc.add_insecure_port("0.0.0.0:90")
    rpc.start()

socket.getfqdn = str
socketserver.TCPServer.allow_reuse_address = True
deaf = socket.create_server(("", 71))
servers = [socketserver.UDPServer(("", 80), Datagram)]
servers += [socketserver.TCPServer(("", port), handler) for port, handler in [(7, Echo), (70, Reset), (72, Greeting)]]
# Port 80 is the last, because it makes the instance ready.
servers += [http.server.ThreadingHTTPServer(address, Http) for address in [("127.0.0.1", 82), ("", 81), ("", 80)]]
for server in servers:
    threading.Thread(target=server.serve_forever, args=[None], daemon=True).start()
threading.Event().wait()
