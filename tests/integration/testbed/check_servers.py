"""Servers for checks to test: gRPC's own health service, and a web server that redirects and breaks rules."""

import contextlib
import http.server
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import grpc
from grpc_health.v1 import health, health_pb2_grpc
from harness import run


def make_certificate(name: str, key: str = "ec -pkeyopt ec_paramgen_curve:P-256") -> None:
    """Writes NAME.key and NAME.pem, which is self-signed and valid for localhost and cert.test."""
    run(f"openssl req -x509 -nodes -days 1 -newkey {key} -keyout {name}.key -out {name}.pem -subj /CN={name}"
        " -addext subjectAltName=DNS:localhost,DNS:cert.test")


class GrpcServer(health.HealthServicer):
    """The services `up` and `a/b` serve, and `down` does not. While `is_slow` is set, a call lasts until its client ends it."""

    def __init__(self, port: int, certificate: str = "", has_health: bool = True) -> None:
        super().__init__()
        self.is_slow = False
        for service, status in {"up": "SERVING", "a/b": "SERVING", "down": "NOT_SERVING", "unsure": "UNKNOWN"}.items():
            self.set(service, status)

        self.server = grpc.server(ThreadPoolExecutor(32))
        if has_health:
            health_pb2_grpc.add_HealthServicer_to_server(self, self.server)
        if certificate:
            pair = Path(f"{certificate}.key").read_bytes(), Path(f"{certificate}.pem").read_bytes()
            self.server.add_secure_port(f"127.0.0.1:{port}", grpc.ssl_server_credentials([pair]))
        else:
            self.server.add_insecure_port(f"127.0.0.1:{port}")
        self.server.start()

    def Check(self, request: object, context: grpc.ServicerContext) -> object:
        ended = threading.Event()
        if self.is_slow and context.add_callback(ended.set):
            ended.wait()
        return super().Check(request, context)

    def stop(self) -> None:
        self.server.stop(None).wait()


class ScriptedServer(http.server.ThreadingHTTPServer):
    """The query of a request selects the response. `seen` has the last request without one, by its header X-Case.

    `to=LOCATION` redirects, with `status` or 302. `hops=N` redirects N times. `raw=TEXT` sends this text, and then `forever=TEXT`.
    """

    request_queue_size = 128

    def __init__(self, port: int, seen: dict[str, object], certificate: str = "", tls12_ciphers: str = "") -> None:
        super().__init__(("0.0.0.0", port), ScriptedHandler)
        self.seen = seen
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(f"{certificate}.pem", f"{certificate}.key")
            if tls12_ciphers:
                context.maximum_version = ssl.TLSVersion.TLSv1_2
                context.set_ciphers(tls12_ciphers)
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class ScriptedHandler(http.server.BaseHTTPRequestHandler):
    server: ScriptedServer

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        query = dict(parse_qsl(urlsplit(self.path).query))
        if hops := int(query.get("hops", 0)):
            query["to"] = f"?hops={hops - 1}"

        if "to" in query:
            self.wfile.write(f"HTTP/1.1 {query.get('status', 302)} X\r\nLocation: {query['to']}\r\n\r\n".encode())
        elif "raw" in query:
            self.wfile.write(query["raw"].encode())
        else:
            headers = {name: self.headers.get_all(name) for name in self.headers}
            self.server.seen[self.headers["X-Case"]] = {"line": self.requestline, "body": body, **headers}
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n" + (b"" if self.command == "HEAD" else b"ok"))
            self.rfile.read()
            self.server.seen[f"{self.headers['X-Case']} closed"] = True

        while "forever" in query:
            self.wfile.write(query["forever"].encode() * 1000)

    do_HEAD = do_POST = do_PUT = do_GET

    def log_message(self, format: str, *args: object) -> None:
        """Checks would fill the output of the test."""
