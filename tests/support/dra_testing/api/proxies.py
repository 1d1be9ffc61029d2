"""A proxy on loopback for HTTP CONNECT and SOCKS 5. Every host name leads to 127.0.0.1."""

import contextlib
import socket
import socketserver
import threading


class _Handler(socketserver.StreamRequestHandler):
    rbufsize = 0

    def handle(self):
        is_socks = self.request.recv(1, socket.MSG_PEEK) == b"\x05"
        port, login = self._socks() if is_socks else self._connect()
        if self.server.refusal:
            answer = f"HTTP/1.1 {self.server.refusal}\r\n\r\n".encode()
            self.wfile.write(b"\x05\x01\0\x01\0\0\0\0\0\0" if is_socks else answer)
            return
        with socket.create_connection(("127.0.0.1", port)) as upstream:
            self.server.tunnels[upstream.getsockname()[1]] = (
                f"{'socks' if is_socks else 'http'}{login}"
            )
            self.wfile.write(
                b"\x05\0\0\x01\0\0\0\0\0\0" if is_socks else b"HTTP/1.1 200 OK\r\n\r\n"
            )
            back = threading.Thread(target=_copy, args=(upstream, self.request), daemon=True)
            back.start()
            _copy(self.request, upstream)
            back.join()

    def _read(self, count):
        return self.request.recv(count, socket.MSG_WAITALL)

    def _socks(self):
        login = ""
        if 2 in self._read(self._read(2)[1]):
            self.wfile.write(b"\x05\x02")
            login = f":{self._read(self._read(2)[1]).decode()}"
            self._read(self._read(1)[0])
            self.wfile.write(b"\x01\0")
        else:
            self.wfile.write(b"\x05\0")
        self._read(4 if self._read(4)[3] == 1 else self._read(1)[0])
        return int.from_bytes(self._read(2)), login

    def _connect(self):
        lines = list(iter(lambda: self.rfile.readline().decode().strip(), ""))
        logins = [line.split()[-1] for line in lines if line.lower().startswith("proxy-auth")]
        return int(lines[0].split()[1].rpartition(":")[2]), "".join(f":{text}" for text in logins)


def _copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def proxy():
    """``tunnels`` has the protocol and login of each connection, by its port towards the server.

    While ``refusal`` has a status, such as "503 Down", the proxy opens no tunnel.
    """
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Handler)
    server.tunnels, server.daemon_threads, server.block_on_close = {}, True, False
    server.refusal = ""
    server.address = f"127.0.0.1:{server.server_address[1]}"
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
