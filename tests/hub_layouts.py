"""Gives repository layouts to `datasets` and to `driftless` through one stand-in for the Hub, and compares the files.

Each file's only text is its own path, so the samples show which files were read.
"""

import gzip
import hashlib
import http.server
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
from pathlib import Path, PurePosixPath
from urllib.parse import parse_qs, unquote, urlparse

ROOT = Path(__file__).resolve().parent.parent
LAYOUTS = json.loads((ROOT / "crates/datasets/src/tests/data/hub-layouts.json").read_text())
COMMIT = "a" * 40
PAGE = 2
SPLITS = ("train", "validation")


def content(path):
    text = f"<{path}>"
    if ".json" in path:
        text = "{}" if path == "dataset_infos.json" else json.dumps({"text": text})
    elif ".csv" in path:
        text = f"text\n{text}"
    data = f"{text}\n".encode()
    return gzip.compress(data, mtime=0) if path.endswith(".gz") else data


def repository(layout):
    files = {path: content(path) for key in (*SPLITS, "others") for path in layout.get(key, "").split()}
    header = f"configs: [{layout['configs']}]" if "configs" in layout else "license: mit"
    return files | {"README.md": f"---\n{header}\n---\n".encode()}


def tree(files):
    folders = {str(folder) for path in files for folder in PurePosixPath(path).parents} - {"."}
    return [{"type": "directory", "path": path, "oid": COMMIT} for path in sorted(folders)] + [
        {"type": "file", "path": path, "size": len(data), "oid": hashlib.sha1(data).hexdigest()}
        for path, data in files.items()
    ]


class Hub(http.server.BaseHTTPRequestHandler):
    """Serves layout N as the dataset o/dN."""

    def log_message(self, *_):
        pass

    def send(self, status, body=b"", headers=None):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "X-Repo-Commit": COMMIT, **(headers or {})}.items():
            self.send_header(name, str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        url = urlparse(self.path)
        found = re.search(r"/o/d(\d+)/?([^/]*)/?[^/]*/?(.*)", unquote(url.path))
        if not found:
            return self.send(404)
        number, verb, path = found.groups()
        files, query = repository(LAYOUTS[int(number)]), parse_qs(url.query)
        below = [item for item in tree(files) if PurePosixPath(path) in PurePosixPath(item["path"]).parents]
        if verb in ("", "revision"):
            return self.send(200, {"id": f"o/d{number}", "sha": COMMIT, "siblings": []})
        if verb == "paths-info":
            wanted = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())["paths"]
            return self.send(200, [item for item in tree(files) if item["path"] in wanted])
        if verb == "resolve" and path in files:
            return self.send(200, files[path], {"ETag": f'"{hashlib.sha1(files[path]).hexdigest()}"'})
        if verb != "tree" or not below:
            return self.send(404, headers={"X-Error-Code": "EntryNotFound"})
        recursive, at = query["recursive"][0].lower(), int(query.get("cursor", [0])[0])
        items = [item for item in below if recursive == "true" or item["path"].rpartition("/")[0] == path]
        link = f'<http://{self.headers["Host"]}{url.path}?recursive={recursive}&cursor={at + PAGE}>; rel="next"'
        return self.send(200, items[at : at + PAGE], {"Link": link} if items[at + PAGE :] else {})

    do_HEAD = do_POST = do_GET


def paths_in(texts):
    return sorted(re.findall(r"<([\w/:.-]+)>", " ".join(texts)))


def read_by_datasets(name):
    # It reads the environment when it is imported.
    import datasets

    # The dataset viewer has a fixed address.
    datasets.config.USE_PARQUET_EXPORT = False
    loaded = datasets.load_dataset(name)
    return [paths_in(loaded[split]["text"]) if split in loaded else [] for split in SPLITS]


def read_by_driftless(name, home):
    model = ROOT / "crates/datasets/src/preparation/tests/data/model"
    command = ["driftless", f"--dir={home}/node", "--json", "preview", f"--from={model}", f"--data={name}"]

    def samples(*options):
        done = subprocess.run([*command, *options], text=True, capture_output=True)
        assert done.returncode == 0, done.stderr
        return [line for line in done.stdout.splitlines() if json.loads(line).get("event") in ("sample", "tokens")]

    both = list(zip(samples(), map(json.loads, samples("--tokens")), strict=True))
    return [paths_in(text for text, tokens in both if tokens["is_validation"] == held) for held in (False, True)]


def main(home):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hub)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    os.environ.update(HF_ENDPOINT=f"http://127.0.0.1:{server.server_port}", HF_HOME=home, HF_HUB_CACHE=f"{home}/hub")
    os.environ.update(HF_UPDATE_DOWNLOAD_COUNTS="0", HF_DATASETS_DISABLE_PROGRESS_BARS="1")
    os.environ.update(HF_HUB_DISABLE_TELEMETRY="1", HF_HUB_DISABLE_PROGRESS_BARS="1")
    agreed = 0
    for number, layout in enumerate(LAYOUTS):
        name, expected = f"o/d{number}", [sorted(layout.get(split, "").split()) for split in SPLITS]
        # They share the cache, so the last run also finds what `datasets` has downloaded.
        found = [read_by_driftless(name, home), read_by_datasets(name), read_by_driftless(name, home)]
        agreed += found == [expected] * 3
        print(f"{layout['name']}: {'the same files' if found == [expected] * 3 else found}")
    print(f"{agreed} of {len(LAYOUTS)} layouts agree")
    return agreed == len(LAYOUTS)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(not main(folder))
