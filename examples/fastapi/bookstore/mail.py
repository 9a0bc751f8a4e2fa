"""A placeholder for a mail service."""


async def send(recipient: str, text: str) -> None:
    print(f"to {recipient}: {text}")
