"""Refuses ConfigMaps without the key ``owner``. It reads its certificate for each connection, so renewals arrive."""

import json
import ssl
import tempfile
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

CERTIFICATES = Path(tempfile.gettempdir(), "k8s-webhook-server/serving-certs")


class Server(HTTPServer):
    def get_request(self):
        connection, address = super().get_request()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(CERTIFICATES / "tls.crt", CERTIFICATES / "tls.key")
        return context.wrap_socket(connection, server_side=True), address


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["content-length"])))
        request = review.pop("request")
        response = {"uid": request["uid"], "allowed": "owner" in request["object"].get("data", {})}
        if not response["allowed"]:
            response["status"] = {"message": "the doorman wants an owner"}
        body = json.dumps(review | {"response": response}).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    Server(("", 19444), Webhook).serve_forever()
