from alembic import context

with context.config.attributes["engine"].connect() as connection:
    context.configure(connection, target_metadata=context.config.attributes["metadata"])
    with context.begin_transaction():
        context.run_migrations()
