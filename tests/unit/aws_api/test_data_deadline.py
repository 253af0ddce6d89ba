"""Goal: the Data API's timeout also ends a statement that had not begun when it was cancelled.

Method: a session that ignores the first cancel request, as an idle PostgreSQL backend does.
"""

import asyncio

import pytest

from aws_api.data.deadline import Deadline
from aws_api.wire.errors import AwsError


class LateSession:
    process_id = 7

    def __init__(self):
        self.has_begun = False
        self.cancelled = asyncio.Event()

    async def cancel(self):
        if self.has_begun:
            self.cancelled.set()
        self.has_begun = True


async def test_an_ignored_cancel_request_is_repeated():
    session = LateSession()
    with pytest.raises(AwsError, match="timed out"):
        await Deadline(0).run(session, session.cancelled.wait())
    assert session.cancelled.is_set()
