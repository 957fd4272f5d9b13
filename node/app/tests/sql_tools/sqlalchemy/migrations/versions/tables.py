import sqlalchemy as sa
from alembic import op

revision, down_revision = "tables", None


def upgrade():
    op.create_table("branch", sa.Column("id", sa.Integer, primary_key=True), sa.Column("city", sa.Text, nullable=False))
    account = op.create_table(
        "account",
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("owner", sa.String(10), nullable=False),
        sa.Column("kind", sa.Enum("giro", "savings", name="kind"), nullable=False, server_default="giro"),
    )
    op.create_table(
        "entry",
        sa.Column("account_id", sa.Integer, sa.ForeignKey("account.id", ondelete="CASCADE"), primary_key=True),
        sa.Column("id", sa.BigInteger, sa.Identity(always=True), primary_key=True),
        sa.Column("amount", sa.Numeric(10, 2), nullable=False),
    )
    op.create_table(
        "token",
        sa.Column("id", sa.Uuid, primary_key=True, server_default=sa.text("gen_random_uuid()")),
        sa.Column("note", sa.Text, nullable=False),
    )
    op.bulk_insert(account, [{"owner": f"early {number}"} for number in range(4)])


def downgrade():
    for table in ["token", "entry", "account", "branch"]:
        op.drop_table(table)
    op.execute("DROP TYPE kind")
