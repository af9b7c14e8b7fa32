"""usage: plug.py ADDRESS PORT FILE

A Shelly plug, as far as a fence command uses one. FILE exists while the power is off.
"""

import http.server
import json
import pathlib
import sys
import threading
import urllib.parse

off = pathlib.Path(sys.argv[3])
timer = None


def switch(is_on, toggle_after=None):
    global timer
    if timer:
        timer.cancel()
    if is_on:
        off.unlink(missing_ok=True)
    else:
        off.touch()
    if toggle_after:
        timer = threading.Timer(float(toggle_after), switch, [not is_on])
        timer.start()


class Plug(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query))
        if url.path == "/rpc/Switch.Set":
            switch(query["on"] == "true", query.get("toggle_after"))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"output": not off.exists()}).encode())


http.server.socketserver.TCPServer((sys.argv[1], int(sys.argv[2])), Plug).serve_forever()
