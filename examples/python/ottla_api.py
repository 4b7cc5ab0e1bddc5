"""JSON requests to Ottla's HTTP API, with retries. Uses only the standard library."""

import json
import sys
import time
from collections.abc import Callable
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

ATTEMPTS = 8
TIMEOUT_SECONDS = 35  # Longer than the server's own timeout of 30 seconds.


class ApiError(Exception):
    """A failed request. The code is 0 if Ottla did not supply one."""

    def __init__(self, message: str, retriable: bool, code: int = 0) -> None:
        super().__init__(message)
        self.retriable = retriable
        self.code = code


def request(method: str, url: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Sends one request and returns the JSON response, or None if the response is empty."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Accept": "application/json", "Content-Type": "application/json", **(headers or {})}
    try:
        with urlopen(Request(url, data, headers, method=method), timeout=TIMEOUT_SECONDS) as response:
            return json.loads(response.read() or "null")
    except HTTPError as response:
        try:
            error = json.load(response)
            raise ApiError(error["message"], error["retriable"], error["error_code"]) from None
        except (ValueError, KeyError, OSError, HTTPException):  # For example, a load balancer's error page.
            raise ApiError(f"HTTP {response.code}", response.code >= 500) from None
    except (OSError, HTTPException) as error:
        raise ApiError(f"{url}: {error}", retriable=True) from error


def retry[T](action: Callable[[], T]) -> T:
    """Repeats the action with exponential backoff while it fails with a retriable error."""
    for attempt in range(ATTEMPTS - 1):
        try:
            return action()
        except ApiError as error:
            if not error.retriable:
                raise
            print(f"retrying: {error}", file=sys.stderr)
            time.sleep(0.1 * 2**attempt)
    return action()
