//! Results that clients fetch in parts.

use crate::sessions::{code, run, test};

#[test]
fn a_portal_computes_only_the_rows_that_are_fetched() {
    test(async |cluster| {
        let mut client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (1, '1'), (2, '2'), (8, '8'), (9, '9'), (10, 'no number')")
            .await;
        for (condition, expected) in
            [("true", &[1, 2, 8, 9][..]), ("id IN (8, 9, 10) AND id + 0 > 0", &[8, 9])]
        {
            let transaction = client.transaction().await.unwrap();
            let sql = format!("SELECT value::int FROM data WHERE {condition}");
            let portal = transaction.bind(&sql, &[]).await.unwrap();
            for value in expected {
                let rows = transaction.query_portal(&portal, 1).await.unwrap();
                assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<i32>>(), [*value]);
            }
            assert_eq!(code(&transaction.query_portal(&portal, 1).await.unwrap_err()), "22P02");
        }
    });
}

#[test]
fn a_portal_keeps_its_snapshot_and_is_closed_on_the_shards() {
    test(async |cluster| {
        let mut client = cluster.client().await;
        run(&client, "INSERT INTO data VALUES (1, 'a'), (2, 'b'), (8, 'c'), (9, 'd')").await;
        let transaction = client.transaction().await.unwrap();
        let (read, unfinished) = ("SELECT id FROM data", "SELECT value FROM data");
        let (read, unfinished) =
            (transaction.bind(read, &[]).await.unwrap(), transaction.bind(unfinished, &[]).await.unwrap());
        assert_eq!(transaction.query_portal(&read, 3).await.unwrap().len(), 3);
        transaction.batch_execute("DELETE FROM data WHERE id = 9; DELETE FROM data").await.unwrap();
        assert_eq!(transaction.query_portal(&read, 0).await.unwrap().len(), 1);
        assert_eq!(transaction.query_portal(&unfinished, 3).await.unwrap().len(), 3);
        drop((read, unfinished));
        // PostgreSQL rejects it while a portal uses the table.
        transaction.batch_execute("TRUNCATE data").await.unwrap();
        transaction.commit().await.unwrap();
    });
}
