"""The service's errors. The texts in errors.ndjson are model-labelled, and have placeholders for what varies."""

import json
import re
import string
import uuid
from dataclasses import dataclass
from pathlib import Path
from random import Random

BASE62 = string.ascii_letters + string.digits
ALPHABETS = {
    "base62": BASE62,
    "base64": BASE62 + "+/",
    "base64url": BASE62 + "-_",
    "hex": "0123456789abcdef",
    "upper": string.ascii_uppercase + string.digits,
}
WORDS = ["ann", "bob", "carla", "dmitri", "eve", "farah", "gus", "hana", "ivo", "june"]
VALUES = {
    "number": lambda random: random.randrange(10 ** random.randint(2, 9)),
    "word": lambda random: random.choice(WORDS),
    "email": lambda random: f"{random.choice(WORDS)}@{random.choice(WORDS)}.example",
    "uuid": lambda random: uuid.UUID(int=random.getrandbits(128)),
    "address": lambda random: f"192.0.2.{random.randrange(255)}",
    "time": lambda random: (
        f"2027-01-04T{random.randrange(24):02}:{random.randrange(60):02}:07.{random.randrange(999):03}Z"
    ),
}
PLACEHOLDER = re.compile(rf"<({'|'.join(ALPHABETS)}):(\d+)>|<({'|'.join(VALUES)})>")


@dataclass(frozen=True)
class Error:
    """One way in which a request fails. It has no status if the client gets no valid response."""

    name: str
    status: int | None = None
    template: str = ""

    def body(self, random: Random) -> bytes:
        def fill(match: re.Match[str]) -> str:
            alphabet, length, value = match.groups()
            if value:
                return str(VALUES[value](random))
            return "".join(random.choices(ALPHABETS[alphabet], k=int(length)))

        return PLACEHOLDER.sub(fill, self.template).encode()


def read_errors() -> list[Error]:
    """An error whose class is not a status is an exception in the service, which answers with 500."""
    errors = []
    for number, line in enumerate(Path(__file__).with_name("errors.ndjson").read_text().splitlines(), 1):
        error = json.loads(line)
        status = re.fullmatch(r"HTTP (\d+)", error["class"])
        errors.append(Error(f"line {number}", int(status[1]) if status else 500, error["message"]))
    return errors


LISTED = read_errors()
RATE_LIMITED = next(error for error in LISTED if error.status == 429)
EXPIRED_TOKEN = next(error for error in LISTED if "ExpiredToken" in error.template)
UNAVAILABLE = Error("unavailable", 503, "upstream connect error or disconnect/reset before headers")
BAD_GATEWAY = Error(
    "bad gateway",
    502,
    "<html>\r\n<head><title>502 Bad Gateway</title></head>\r\n<body>\r\n<h1>502 Bad Gateway</h1>\r\n</body>\r\n</html>\r\n",
)
HANG = Error("hang")
CLOSED = Error("closed connection")
NOT_HTTP = Error("not HTTP")

# The errors that a job keeps getting until the service is fixed.
LASTING = [*(error for error in LISTED if error != RATE_LIMITED), BAD_GATEWAY, HANG, CLOSED, NOT_HTTP]
