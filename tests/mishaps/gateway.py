"""A UPnP router with one of the faults that users of other programs have reported. It runs on a home's router.

Its arguments are the fault, and the address at which it listens.
"""

import contextlib
import json
import re
import socket
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

SSDP_GROUP, SSDP_PORT, HTTP_PORT = "239.255.255.250", 1900, 5000
ACCESS_POINT = "192.168.1.254"
# UPnP's error codes.
INVALID_ARGUMENTS, FAILED, NOT_AUTHORIZED, NO_ENTRY, CONFLICT = 402, 501, 606, 713, 718
ARGUMENTS = "RemoteHost ExternalPort Protocol InternalPort InternalClient Enabled PortMappingDescription LeaseDuration"

# The inner address and port of each protocol and outer port.
mappings: dict[tuple[str, str], tuple[str, str]] = {}


def tag(name: str, *content: str) -> str:
    return f"<{name}>{''.join(content)}</{name}>"


def description(paths: list[str]) -> str:
    kind = tag("serviceType", "urn:schemas-upnp-org:service:WANIPConnection:1") + tag("SCPDURL", "/schema")
    services = (tag("service", kind, tag("controlURL", path)) for path in paths)
    return tag("root", tag("device", tag("serviceList", *services)))


def schema() -> str:
    def action(name: str, arguments: list[str]) -> str:
        inputs = (tag("argument", tag("name", f"New{one}"), tag("direction", "in")) for one in arguments)
        return tag("action", tag("name", name), tag("argumentList", *inputs))

    names = ARGUMENTS.split()
    return tag("scpd", tag("actionList", action("AddPortMapping", names), action("DeletePortMapping", names[:3])))


def public_address() -> str:
    (device,) = json.loads(subprocess.check_output(["ip", "-json", "-4", "address", "show", "dev", "eth0"]))
    return str(device["addr_info"][0]["local"])


def listed(index: int) -> str:
    """The fields of a mapping, or nothing after the last one."""
    if index >= len(mappings):
        return ""
    (protocol, outer), (host, inner) = list(mappings.items())[index]
    values = ["", outer, protocol.upper(), inner, host, "1", "", "0"]
    return "".join(tag(f"New{name}", value) for name, value in zip(ARGUMENTS.split(), values, strict=True))


def change_mapping(fault: str, client: str, values: dict[str, str]) -> int | None:
    """Adds or deletes a mapping, or returns an error code."""
    key = values["Protocol"].lower(), values["ExternalPort"]
    is_anothers = key in mappings and mappings[key][0] != client
    if "InternalPort" not in values:
        if is_anothers:
            return NOT_AUTHORIZED
        mappings.pop(key, None)
    elif fault == "no-lease" and values["LeaseDuration"] != "0":
        return INVALID_ARGUMENTS
    elif is_anothers or (fault == "no-repeats" and key in mappings):
        return CONFLICT
    else:
        mappings[key] = client, values["InternalPort"]
    rules = [
        f"add rule inet home mapped iifname eth0 {protocol} dport {outer} dnat ip to {host}:{inner}"
        for (protocol, outer), (host, inner) in mappings.items()
    ]
    subprocess.run(["nft", "-f", "-"], input="\n".join(["flush chain inet home mapped", *rules]), text=True, check=True)
    return None


class Handler(BaseHTTPRequestHandler):
    def answer(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self) -> None:
        paths = ["/idle"] if self.path == "/access-point" else ["/idle"] * (sys.argv[1] == "idle-service") + ["/online"]
        self.answer(200, schema() if self.path == "/schema" else description(paths))

    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["Content-Length"])).decode()
        action, is_online = self.headers["SOAPAction"].strip('"').partition("#")[2], self.path == "/online"
        error, content, values = None, "", dict(re.findall(r"<New(\w+)>([^<]*)", request))
        if action == "GetExternalIPAddress":
            content = tag("NewExternalIPAddress", public_address() if is_online else "0.0.0.0")
        elif action == "GetGenericPortMappingEntry":
            content = listed(int(values["PortMappingIndex"]))
            error = None if content else NO_ENTRY
        else:
            error = change_mapping(sys.argv[1], self.client_address[0], values) if is_online else FAILED
        failure = tag("UPnPError", tag("errorCode", str(error)), tag("errorDescription", "refused"))
        body = tag("Fault", tag("detail", failure)) if error else tag(f"{action}Response", content)
        self.answer(500 if error else 200, tag("Envelope", tag("Body", body)))


def answer_searches(listens: str, address: str, path: str) -> None:
    """Answers from `address` the searches that are sent to the address or group `listens`."""
    searches, answers = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
    searches.bind((listens, SSDP_PORT))
    if listens == SSDP_GROUP:
        group = socket.inet_aton(listens) + socket.inet_aton(address)
        searches.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
    answers.bind((address, 0))
    while True:
        _, sender = searches.recvfrom(2048)
        with contextlib.suppress(OSError):
            answers.sendto(f"HTTP/1.1 200 OK\r\nLOCATION: http://{address}:{HTTP_PORT}{path}\r\n\r\n".encode(), sender)


def main(fault: str, address: str) -> None:
    threading.Thread(target=HTTPServer(("", HTTP_PORT), Handler).serve_forever).start()
    if fault == "idle-access-point":
        # It wins every search by multicast.
        subprocess.run(f"ip address replace {ACCESS_POINT}/24 dev lan".split(), check=True)
        threading.Thread(target=answer_searches, args=(SSDP_GROUP, ACCESS_POINT, "/access-point")).start()
    answer_searches(address if fault == "idle-access-point" else SSDP_GROUP, address, "/router")


if __name__ == "__main__":
    main(*sys.argv[1:])
