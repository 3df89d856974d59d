"""Single sign-on: signing in, and the sessions that `dml login` has saved."""

from __future__ import annotations

import getpass
import json
import os
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._api import View
    from ._http import Workers

FILE_VERSION = 1


def saved_session(addresses: Iterable[str]) -> str | None:
    """Returns a token only if it was saved for all addresses, since each of them may receive it."""
    directory = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    path = os.path.join(directory, "dml", "sessions.json")
    if not os.path.exists(path):
        return None
    try:
        with open(path, encoding="utf-8") as file:
            saved = json.load(file)
        if saved["version"] != FILE_VERSION:
            raise ValueError(f"it has version {saved['version']}")
        tokens = {saved["sessions"].get(address.rstrip("/")) for address in addresses}
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise ValueError(f"cannot read {path} ({error}): delete it, and run `dml login`") from None
    return tokens.pop() if len(tokens) == 1 else None


def _read_code() -> str:
    """Bypasses the terminal's line buffer, which may hold only 1,024 bytes."""
    prompt = "Then paste its code here: "
    if sys.platform == "win32" or not sys.stdin.isatty():
        return getpass.getpass(prompt)
    import termios
    import tty

    settings = termios.tcgetattr(sys.stdin)
    try:
        tty.setcbreak(sys.stdin)
        return getpass.getpass(prompt)
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, settings)


def sign_in(workers: Workers, owner: str | None) -> View:
    """Signs the user in, and makes `workers` use the session. Returns the user."""
    if not all(address.startswith("https://") for address in workers.addresses):
        raise ValueError("signing in needs TLS: write https://HOST:PORT")
    started = workers.json("GET", "/v1/login")
    print(f"Open this page in a browser, and sign in:\n\n{started['url']}\n")
    request = {"verifier": started["verifier"], "code": _read_code()}
    session = workers.json("POST", "/v1/login/tokens", {**request, "owner": owner})
    workers.use_token(session["token"])
    return session["user"]
