"""Migrates with Alembic, uses the ORM, and prints the results."""

import uuid
from decimal import Decimal

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from sqlalchemy import delete, func, select, update
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, joinedload, mapped_column, relationship, selectinload


class Base(DeclarativeBase):
    type_annotation_map = {str: sa.Text}


class Branch(Base):
    __tablename__ = "branch"
    id: Mapped[int] = mapped_column(primary_key=True)
    city: Mapped[str]


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    owner: Mapped[str] = mapped_column(index=True)
    kind: Mapped[str] = mapped_column(sa.Enum("giro", "savings", name="kind"), server_default="giro")
    branch_id: Mapped[int | None]
    entries: Mapped[list["Entry"]] = relationship(cascade="all, delete-orphan", order_by="Entry.id")


class Entry(Base):
    __tablename__ = "entry"
    account_id: Mapped[int] = mapped_column(sa.ForeignKey("account.id", ondelete="CASCADE"), primary_key=True)
    id: Mapped[int] = mapped_column(sa.BigInteger, sa.Identity(always=True), primary_key=True)
    amount: Mapped[Decimal] = mapped_column(sa.Numeric(10, 2))


class Token(Base):
    __tablename__ = "token"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True, server_default=sa.text("gen_random_uuid()"))
    note: Mapped[str]


def write(session):
    accounts = [
        Account(owner=f"o{n}", kind=["giro", "savings"][n % 2], branch_id=1 + n % 2, entries=[Entry(amount=n * m) for m in range(n % 4)])
        for n in range(20)
    ]
    tokens = [Token(note=str(n)) for n in range(8)]
    session.add_all(accounts + tokens)
    session.commit()
    print([(it.id, it.owner, [entry.id for entry in it.entries]) for it in accounts], [it.note for it in tokens])
    ordered = insert(Account).returning(Account.id, Account.owner, sort_by_parameter_order=True)
    print(session.execute(ordered, [{"owner": f"bulk {n}"} for n in range(9)]).all())
    upsert = insert(Account).values([{"id": n, "owner": "again"} for n in [3, 2, 100, 1]])
    upsert = upsert.on_conflict_do_update(index_elements=["id"], set_={"owner": upsert.excluded.owner})
    print(session.scalars(upsert.returning(Account.id)).all())
    interest = select(Entry.account_id, func.sum(Entry.amount) / 10).group_by(Entry.account_id).order_by(Entry.account_id)
    session.execute(insert(Entry).from_select(["account_id", "amount"], interest))
    in_oslo = update(Account).where(Account.branch_id == Branch.id, Branch.city == "Oslo")
    print(session.execute(in_oslo.values(owner=Account.owner + "!")).rowcount)
    print(session.execute(delete(Account).where(~Account.entries.any(), Account.id > 20)).rowcount)
    with session.begin_nested() as savepoint:
        session.get(Account, 6, with_for_update={"of": Account}).owner = "lost"
        session.flush()
        savepoint.rollback()
    session.delete(session.get(Account, 8))
    session.commit()


def read(session):
    for load in [joinedload, selectinload]:
        page = select(Account).options(load(Account.entries)).order_by(Account.owner, Account.id).limit(5).offset(4)
        print([(it.owner, [entry.amount for entry in it.entries]) for it in session.scalars(page).unique()])
    totals = select(Entry.account_id, func.sum(Entry.amount).label("total")).group_by(Entry.account_id).cte()
    for query in [
        select(Account.id, Account.kind).order_by(Account.kind, Account.id).limit(7),
        select(func.count()).select_from(select(Account).where(Account.kind == "giro").subquery()),
        select(Branch.city, func.count()).join(Account, Account.branch_id == Branch.id).group_by(Branch.id).order_by(Branch.id),
        select(Account.owner, totals.c.total).join(totals).order_by(totals.c.total, Account.id),
        select(Entry.id, func.sum(Entry.amount).over(order_by=Entry.id)).order_by(Entry.id),
        select(Account.owner).union(select(Branch.city)).order_by("owner"),
    ]:
        print(session.execute(query).all())


engine = sa.create_engine("postgresql+psycopg://")
config = Config(attributes={"engine": engine, "metadata": Base.metadata})
config.set_main_option("script_location", "migrations")
command.upgrade(config, "head")
command.check(config)
with Session(engine) as session:
    write(session)
    read(session)
command.downgrade(config, "base")
print(sa.inspect(engine).get_table_names())
print("done")
