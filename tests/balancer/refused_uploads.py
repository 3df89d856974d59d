"""Sends 80 invalid uploads with urllib while other clients send valid requests.

refused_uploads.py URL

urllib writes the whole body before it reads, so it sees the error only if the server keeps reading.
"""

import json
import sys
import threading
import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

URL = sys.argv[1]
UPLOADS = 80

# The small bodies fit in the sockets' buffers, so a proxy believes that it has delivered them.
SIZES = [100_000, 1_000_000, 4_000_000, 20_000_000]

opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def outcome(path: str, body: bytes | None = None) -> str:
    """Returns "ok", the code of DML's error, or a description of any other failure."""
    request = urllib.request.Request(URL + path, body, {"content-type": "text/csv"})
    try:
        with opener.open(request, timeout=120) as response:
            response.read()
            return "ok"
    except urllib.error.HTTPError as error:
        is_problem = error.headers["content-type"] == "application/problem+json"
        return json.load(error)["code"] if is_problem else f"status {error.code}"
    except OSError as error:
        return repr(error)


def invalid_upload(number: int) -> str:
    rows = b"1,2\n" * (SIZES[number // 2 % len(SIZES)] // 4)
    if number % 2:
        # Refused before any of the body is read.
        return outcome("/v1/datasets?delimiter=nonsense", b"a,b\n" + rows)
    # Refused while the body is read.
    return outcome("/v1/datasets", b"a,b\n" + b"1,2\n" * 1000 + b"1,2,3\n" + rows)


def valid_requests(done: threading.Event) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    while not done.is_set():
        outcomes[outcome("/v1/datasets")] += 1
        outcomes[outcome("/v1/datasets?name=valid", b"a,b\n1,2\n")] += 1
    return outcomes


def main() -> None:
    done = threading.Event()
    with ThreadPoolExecutor(6) as pool:
        others = [pool.submit(valid_requests, done) for _ in range(2)]
        try:
            refusals = Counter(pool.map(invalid_upload, range(UPLOADS)))
        finally:
            done.set()
        valid = others[0].result() + others[1].result()
    print(f"invalid uploads: {dict(refusals)}; valid requests: {dict(valid)}")
    assert refusals == {"bad-option": UPLOADS // 2, "ragged-row": UPLOADS // 2}
    assert list(valid) == ["ok"]


if __name__ == "__main__":
    main()
