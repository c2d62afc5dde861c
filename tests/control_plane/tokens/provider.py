"""An OIDC provider on loopback that serves fixed documents."""

import http.server
import ssl
import threading

PORT = 8443
ORIGIN = f"https://127.0.0.1:{PORT}"


def serve(documents: dict[str, str]) -> None:
    """Serves the documents by URL until the process exits, with the certificate in the working directory."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = documents.get(ORIGIN + self.path, "").encode()
            self.send_response_only(200 if body else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("tls.crt", "tls.key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
