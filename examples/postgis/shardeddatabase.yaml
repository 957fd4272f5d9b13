# PostGIS on two shards. docs/sharded-database/extensions.md explains it.
apiVersion: quartet.dev/v1alpha1
kind: ShardedDatabase
metadata: {name: maps}
spec:
  version: "15"
  image: quartet-postgres-15-extensions:TAG # as printed by release/extensions
  shards: 2
  databases:
    - name: app
      extensions: [postgis]
      initSql: |
        CREATE TABLE places (id bigint PRIMARY KEY, location geography(Point) NOT NULL);
        CREATE INDEX ON places USING gist (location);
  sharding: [{table: places, column: id, hash: {}}]
  users: [{name: app, database: app}]
