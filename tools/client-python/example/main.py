"""`main.py URL`: uses the type `wallet` of `tests/guests` through the generated module `grains`, first sync and then async."""

import asyncio
import sys
from typing import TYPE_CHECKING, assert_type

from grains import Deposit, Wallet, WalletIndexes
from granary_client import AsyncClient, Client, GuestError


def blocking(client: Client) -> None:
    wallet = Wallet(client, "ann")
    with wallet.deposits_topic.subscribe() as deposits, wallet.left.watch("€") as left:
        assert next(left) == "€0"
        assert assert_type(wallet.deposit(2**60 + 1), int) == 2**60 + 1
        assert assert_type(next(deposits).data, Deposit)["amount"] == 2**60 + 1
        assert next(left) == f"€{2**60 + 1}"

    once = wallet.withdraw.with_options(idempotency_key="rent-may")
    assert once(2**60) == once(amount=2**60) == 1
    try:
        wallet.left("", from_=3)
    except GuestError as refusal:
        assert refusal.error == {"Missing": {"amount": 2}}
    else:
        raise AssertionError("the balance is too low")

    payment = wallet.pay.start(1)
    wallet.approve.send(True)
    assert assert_type(wallet.pay.attach(payment.id).result(), int) == 0

    wallet.open(number="17")
    found = WalletIndexes(client).by_number.one("17")
    assert found is not None and assert_type(found.row["owner"], str | None) is None


async def concurrent(url: str) -> None:
    async with AsyncClient(url) as client:
        wallet = Wallet(client, "bob")
        async with wallet.deposits_topic.subscribe() as deposits:
            await asyncio.gather(*(wallet.deposit(1) for _ in range(50)))
            assert [(await anext(deposits)).data["balance"] for _ in range(50)] == list(range(1, 51))
        assert assert_type(await wallet.balance(), int) == 50
        assert [found.key async for found in WalletIndexes(client).by_owner.all(equals=[None])] == ["ann"]


if TYPE_CHECKING:

    def mistakes(wallet: Wallet[Client]) -> None:
        """mypy reports an `ignore` that is not needed."""
        wallet.deposit("5")  # type: ignore[arg-type]
        wallet.deposit()  # type: ignore[call-arg]
        wallet.deposit.start(5)  # type: ignore[attr-defined]
        wallet.balance.send()  # type: ignore[attr-defined]
        wallet.withdraw.watch(5)  # type: ignore[attr-defined]


if __name__ == "__main__":
    with Client(sys.argv[1]) as connected:
        blocking(connected)
    asyncio.run(concurrent(sys.argv[1]))
