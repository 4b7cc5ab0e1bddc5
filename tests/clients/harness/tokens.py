"""An OAuth token endpoint for the client credentials grant (RFC 6749, section 4.4). Its tokens are unsigned, as Kafka's
default validator expects."""

import base64
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

CLIENT_ID, CLIENT_SECRET, SCOPE = "migration", "oauth-hunter2", "kafka"


def encode(part):
    return base64.urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=").decode()


TOKEN_HEADER = encode({"alg": "none"})


class TokenEndpoint(ThreadingHTTPServer):
    def __init__(self, lifetime=600):
        super().__init__(("127.0.0.1", 0), TokenHandler)
        self.url = f"http://127.0.0.1:{self.server_port}/token"
        self.lifetime = lifetime
        threading.Thread(target=self.serve_forever, daemon=True).start()


class TokenHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        credentials = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic ")).decode()
        if credentials != f"{CLIENT_ID}:{CLIENT_SECRET}":
            # The description repeats the secret, which the mirror must not pass on.
            self.respond(401, {"error": "invalid_client", "error_description": f"rejected {credentials}"})
        elif (form.get("grant_type"), form.get("scope")) != ("client_credentials", SCOPE):
            self.respond(400, {"error": "invalid_request"})
        else:
            now, lifetime = int(time.time()), self.server.lifetime
            claims = encode({"sub": "mirror", "iat": now, "exp": now + lifetime})
            self.respond(200, {"access_token": f"{TOKEN_HEADER}.{claims}.", "token_type": "Bearer", "expires_in": lifetime})

    def respond(self, status, content):
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
