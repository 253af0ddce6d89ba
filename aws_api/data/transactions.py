"""The transactions that clients have open, by their ids."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from aws_api.data.limits import Limits
from aws_api.data.pool import Pool
from aws_api.data.session import Session
from aws_api.wire.errors import AwsError

_REMEMBERED = 1000


class Ending(Enum):
    """Why a transaction is no more, in the words of AWS's troubleshooting page."""

    ENDED = "One previous call resulted in a termination of your transaction."
    ABORTED = "Transaction has been aborted due to an error from a previous call."
    EXPIRED = "Transaction may be expired."


@dataclass(slots=True, kw_only=True, eq=False)
class Transaction:
    """It owns its session until it ends."""

    id: str
    resource_arn: str
    secret_arn: str
    session: Session
    pool: Pool
    began: float
    last_used: float
    is_busy: bool = False


class Transactions:
    """Whoever takes one has it alone: a second call is refused meanwhile, as on AWS."""

    def __init__(self, limits: Limits, clock: Callable[[], float]) -> None:
        self._limits = limits
        self._clock = clock
        self._open: dict[str, Transaction] = {}
        self._ended: dict[str, Ending] = {}
        """The last ones, to tell why; the oldest is first."""

    def add(self, resource_arn: str, secret_arn: str, session: Session, pool: Pool) -> str:
        """Begin to keep a transaction that is open in the session; return its id."""
        now = self._clock()
        transaction = Transaction(
            id=secrets.token_hex(32),  # AWS's CLI takes a leading "-" for an option
            resource_arn=resource_arn,
            secret_arn=secret_arn,
            session=session,
            pool=pool,
            began=now,
            last_used=now,
        )
        self._open[transaction.id] = transaction
        return transaction.id

    def take(
        self, transaction_id: str, resource_arn: str, secret_arn: str, database: str
    ) -> Transaction:
        """Give it to a call, which brings it back or ends it.

        Raises TransactionNotFoundException, also for the transaction of another secret, and
        BadRequestException if a database is named that the transaction is not in.
        """
        transaction = self._open.get(transaction_id)
        if transaction is None or (transaction.resource_arn, transaction.secret_arn) != (
            resource_arn,
            secret_arn,
        ):
            why = self._ended.get(transaction_id, Ending.EXPIRED)
            message = f"Transaction {transaction_id} is not found. {why.value}"
            raise AwsError("TransactionNotFoundException", message)
        if database not in {"", transaction.session.database}:
            message = "Database name is not the same as transaction"
            raise AwsError("BadRequestException", message)
        if transaction.is_busy:
            raise AwsError("DatabaseErrorException", "Transaction is still running a query")
        transaction.is_busy = True
        return transaction

    async def bring_back(self, transaction: Transaction) -> None:
        """Keep it for the next call, if the last has not ended it."""
        transaction.last_used = self._clock()
        transaction.is_busy = False
        if transaction.session.is_lost:
            await self.end(transaction, Ending.ABORTED)
        elif not transaction.session.is_in_transaction:  # the statement was a COMMIT
            await self.end(transaction, Ending.ENDED)

    async def end(self, transaction: Transaction, ending: Ending) -> None:
        """Forget it; what is still open in its session is rolled back."""
        if self._open.pop(transaction.id, None) is None:
            return  # by somebody else, who has the session already
        self._ended[transaction.id] = ending
        if len(self._ended) > _REMEMBERED:
            del self._ended[next(iter(self._ended))]
        await transaction.pool.bring_back(transaction.session)

    async def end_expired(self) -> None:
        """Roll back what nobody has used for too long, and what is too old."""
        now = self._clock()
        for transaction in list(self._open.values()):
            idle_s, age_s = now - transaction.last_used, now - transaction.began
            is_due = (
                idle_s >= self._limits.transaction_idle_s or age_s >= self._limits.transaction_s
            )
            if is_due and not transaction.is_busy:
                await self.end(transaction, Ending.EXPIRED)

    async def end_all(self) -> None:
        """Roll back all that are open."""
        for transaction in list(self._open.values()):
            await self.end(transaction, Ending.ENDED)
