"""Posts each job to the service with httpx. The outcomes are those of the manual, with a shorter deferral."""

import os

import httpx
import vtq

app = vtq.App()
client = httpx.Client(timeout=8)


@app.job(queue="hooks")
def deliver(order: int) -> None:
    response = client.post(os.environ["SERVICE_URL"], json={"order": order})
    if response.is_success:
        return
    if response.status_code == 429:
        raise vtq.Defer(5)
    message = f"status {response.status_code}: {response.text}"
    if response.status_code in (400, 410, 422):
        raise vtq.PermanentError(message)
    raise RuntimeError(message)
