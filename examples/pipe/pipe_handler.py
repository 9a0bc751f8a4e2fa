"""Usage: vtq start --queues emails --pipe 'python3 pipe_handler.py'"""

import json
import sys
import traceback
from typing import Any


def handle(payload: dict[str, Any]) -> None:
    print(f"Sending an email to {payload['to']}")


def main() -> None:
    for line in sys.stdin:
        delivery = json.loads(line)
        reply = {"msg_id": delivery["msg_id"], "outcome": "done"}
        try:
            handle(delivery["message"])
        except Exception as error:  # noqa: BLE001
            reply["outcome"] = "retry"
            reply["error"] = {
                "class": type(error).__name__,
                "message": str(error),
                "detail": traceback.format_exc(),
            }
        # The first newline ends any unfinished log line.
        print(f"\n{json.dumps(reply)}", flush=True)


if __name__ == "__main__":
    main()
