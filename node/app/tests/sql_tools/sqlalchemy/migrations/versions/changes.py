import sqlalchemy as sa
from alembic import op

revision, down_revision = "changes", "tables"


def upgrade():
    op.alter_column("account", "owner", type_=sa.Text)
    op.add_column("account", sa.Column("branch_id", sa.Integer))
    op.execute("INSERT INTO branch (city) VALUES ('Lima'), ('Oslo')")
    op.execute("UPDATE account SET branch_id = (SELECT min(id) FROM branch)")
    with op.get_context().autocommit_block():
        op.create_index("ix_account_owner", "account", ["owner"], postgresql_concurrently=True)


def downgrade():
    with op.get_context().autocommit_block():
        op.drop_index("ix_account_owner", postgresql_concurrently=True)
    op.drop_column("account", "branch_id")
