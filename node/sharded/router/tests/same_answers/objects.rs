//! Values of `regclass` beside numbers, when the shards have different OIDs.

use crate::fetching::lines;
use crate::sessions::{refused, run, test};

/// The row `n` of each table refers to the table `t<n>`. `data` has 1 and 2 on shard 0.
const TABLES: &str = "CREATE TEMP TABLE shift (); CREATE TABLE t1 (); CREATE TABLE t2 (); CREATE TABLE t8 (); CREATE TABLE t9 ();
    CREATE TABLE plain AS SELECT n, ('t' || n)::regclass AS about, ('t' || n)::regclass::oid AS number,
      ('t' || n)::regclass::bigint AS big FROM unnest('{1, 2, 8, 9}'::int[]) AS n;
    CREATE TABLE countries AS TABLE plain;
    ALTER TABLE data ADD about regclass, ADD number oid;
    INSERT INTO data SELECT n, '', about, number FROM plain";

#[test]
fn regclass_equals_the_oid_that_the_client_knows_or_the_statement_is_refused() {
    test(async |cluster| {
        let client = cluster.client().await;
        for sql in TABLES.split(';') {
            run(&client, sql).await;
        }
        let oid = lines(&client, "SELECT 't8'::regclass::oid").await;
        assert_ne!(lines(&cluster.shards[1].superuser().await, "SELECT 't8'::regclass::oid").await, oid);

        for rest in [
            "JOIN plain p ON d.about = p.number WHERE n = 8",
            "JOIN plain p ON d.about = p.big WHERE n = 8",
            "JOIN plain p ON d.number = p.about WHERE n = 8",
            "JOIN plain p ON d.about = p.about WHERE n = 8",
            "JOIN countries c ON d.about = c.number WHERE n = 8",
            "JOIN countries c ON d.about = c.number WHERE id = 8",
            "JOIN (SELECT number AS about FROM plain WHERE n = 8) p USING (about)",
            "WHERE about IN (SELECT number FROM plain WHERE n = 8)",
            "WHERE about = (SELECT max(number) FROM plain WHERE n = 8)",
            "WHERE EXISTS (SELECT FROM countries c WHERE n = 8 AND coalesce(d.about, NULL) = c.number)",
            "WHERE about = number AND id IN (7, 8)",
            "WHERE about IN (@, NULL)",
            "WHERE (id, about) = (8, @)",
            "JOIN (VALUES (@)) v (number) ON about = v.number",
        ] {
            let sql = format!("SELECT id FROM data d {}", rest.replace('@', &oid[0]));
            assert_eq!(lines(&client, &sql).await, ["8"], "{sql}");
        }

        for change in [
            "UPDATE data d SET value = 'x' FROM plain p WHERE d.about = p.number",
            "UPDATE data d SET value = 'x' FROM plain p WHERE d.number = p.about",
            "DELETE FROM data WHERE about = number",
            "DELETE FROM countries WHERE about = number",
        ] {
            assert_eq!(refused(&client, change).await, "0A000", "{change}");
        }
        // The advice of that error, and what needs no number.
        for (condition, rows) in [
            ("FROM plain p WHERE d.about = p.about", 4),
            ("WHERE about::text = 't8'", 1),
            (
                "WHERE id = 8 AND about = 't8'::regclass AND about = to_regclass('t8') AND about IS NOT NULL",
                1,
            ),
            ("WHERE id = 1 AND about = number", 1),
        ] {
            let sql = format!("UPDATE data d SET value = 'x' {condition}");
            assert_eq!(client.execute(&sql, &[]).await.unwrap(), rows, "{sql}");
        }
    });
}
