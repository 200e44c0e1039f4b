"""Runs a call from the manual in a SQLAlchemy session: publish.py URL CALL PAYLOAD"""

import asyncio
import json
import sys

from sqlalchemy import create_engine, func, select
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

URL, CALL, PAYLOAD = sys.argv[1:]


def publish(session: Session) -> None:
    exec(CALL, {"session": session, "select": select, "func": func, "json": json, "payload": json.loads(PAYLOAD)})
    session.commit()


async def publish_asynchronously() -> None:
    engine = create_async_engine(URL)
    async with AsyncSession(engine) as session:
        await session.run_sync(publish)
    await engine.dispose()


if "+asyncpg:" in URL:
    asyncio.run(publish_asynchronously())
else:
    publish(Session(create_engine(URL)))
