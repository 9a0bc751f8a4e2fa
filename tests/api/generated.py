"""Uses the API through the client that openapi-python-client generates, and through urllib's challenge handling."""

import io
import os
import urllib.request

from vtq_client import AuthenticatedClient
from vtq_client.api.dead_letters import list_dead_letters, retry_dead_letters
from vtq_client.api.queues import get_queue, pause, resume
from vtq_client.api.sending import receive_webhook, send
from vtq_client.api.working import ack, extend, fail, read
from vtq_client.models import FailRequest, SendRequest
from vtq_client.types import File


def main(api: str, token: str) -> None:
    client = AuthenticatedClient(base_url=api, token=token, raise_on_unexpected_status=True)
    body = SendRequest.from_dict({"payload": {"order": 7}, "headers": {"tenant": "acme"}})
    assert send.sync("jobs", client=client, body=body, idempotency_key="a").outcome == "sent"

    # These calls omit their optional bodies.
    assert pause.sync("jobs", client=client).changed
    assert resume.sync("jobs", client=client).changed
    (message,) = read.sync("jobs", client=client).messages
    assert (message.payload, message.headers["tenant"]) == ({"order": 7}, "acme")
    assert extend.sync_detailed("jobs", message.lease, client=client).status_code == 204
    assert fail.sync("jobs", message.lease, client=client, body=FailRequest(error_message="no")).outcome == "dead"
    assert len(list_dead_letters.sync("jobs", client=client).dead_letters) == 1
    assert retry_dead_letters.sync("jobs", client=client).msg_ids == [message.msg_id]
    (message,) = read.sync("jobs", client=client).messages
    assert ack.sync_detailed("jobs", message.lease, client=client).status_code == 204

    assert receive_webhook.sync("jobs", client=client, body=File(io.BytesIO(b"\xff"))).outcome == "sent"
    assert read.sync("jobs", client=client).messages[0].payload["body"] == "/w=="
    assert get_queue.sync("missing", client=client).code == "queue_not_found"

    # This client sends its password only after a challenge.
    passwords = urllib.request.HTTPPasswordMgrWithDefaultRealm()
    passwords.add_password(None, api, "source", token)
    opener = urllib.request.build_opener(urllib.request.HTTPBasicAuthHandler(passwords))
    assert opener.open(f"{api}/queues/jobs/webhooks", b"a=1").status == 200


main(os.environ["API"], os.environ["TOKEN"])
