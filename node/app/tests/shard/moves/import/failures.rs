//! An import that cannot store a change names the cause, or starts again.

use quartet_client::import::Phase;

use super::Import;

/// Only our servers have a `cluster_name`.
const PICKY: &str = "CREATE TABLE data (id int PRIMARY KEY, value text, \
    CONSTRAINT picky CHECK (id < 100 OR current_setting('cluster_name') = '')); INSERT INTO data VALUES (0)";

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_import_has_the_error_of_the_server_without_the_row() {
    let import = Import::start(PICKY, 1).await;
    import.until(|it| it.phase == Phase::Following).await;
    import.on_source().await.batch_execute("INSERT INTO data VALUES (100, 'private')").await.unwrap();

    let message = import.until(|it| it.phase == Phase::Failed).await.message;
    assert!(message.contains("public.data") && message.contains("check constraint \"picky\""), "{message}");
    assert!(!message.contains("private"), "{message}");
    import.leaves_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_starts_again_if_the_cause_has_gone() {
    let mut import = Import::start(PICKY, 1).await;
    import.until(|it| it.phase == Phase::Following).await;
    let passing = "INSERT INTO data VALUES (1), (100); DELETE FROM data WHERE id = 100";
    import.on_source().await.batch_execute(passing).await.unwrap();

    import.until(|it| it.phase == Phase::Following && it.message.contains("started again")).await;
    import.finish_accepting_all().await;
    import.has_same("TABLE data").await;
}
