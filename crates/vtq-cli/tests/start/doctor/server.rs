//! Findings about the server. Each test changes a dedicated one.

use vtq_tests::{connect, install, own_cluster};

use super::Site;

async fn configure(site: &Site, name: &str, value: &str) {
    site.sql(&format!("ALTER SYSTEM SET {name} = '{value}'")).await;
    site.sql("SELECT pg_reload_conf()").await;
    site.until(&format!("current_setting('{name}') = '{value}'")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_limits_of_the_server_are_fixed() {
    let cluster = own_cluster(|builder| {
        let builder = builder.setting("max_prepared_transactions", "1").setting("max_connections", "30");
        builder.setting("autovacuum_naptime", "1d")
    });
    install(&cluster.url()).await;
    let site = Site::at(&cluster.url()).await;
    site.sql("SELECT vtq.create_queue('q')").await;

    site.sql(
        "UPDATE pg_database SET datfrozenxid = ((pg_current_xact_id()::text::bigint + 3000000000) % 4294967296)::text::xid
        WHERE datname = current_database()",
    )
    .await;
    site.fix("database.wraparound").await;

    site.sql("ALTER DATABASE postgres SET default_transaction_read_only = on").await;
    site.fix("setting.read_only").await;
    site.sql("ALTER ROLE ALL SET synchronous_commit = off").await;
    site.fix("setting.synchronous_commit").await;

    site.sql("SELECT vtq.send('q', '1')").await;
    site.sql("BEGIN; SELECT FROM vtq.q FOR UPDATE; PREPARE TRANSACTION 'forgotten'").await;
    let waiter = connect(&site.url).await;
    let waiting = tokio::spawn(async move { waiter.batch_execute("DELETE FROM vtq.q").await });
    let finding = site.finding("lock.prepared_transaction").await;
    let gid: String = site.admin.query_one(super::runnable(&finding.fix), &[]).await.unwrap().get(0);
    site.sql(&format!("ROLLBACK PREPARED '{gid}'")).await;
    waiting.await.unwrap().unwrap();
    site.gone(&finding).await;

    let mut crowd = Vec::new();
    for _ in 0..24 {
        crowd.push(connect(&site.url).await);
    }
    let finding = site.finding("server.connections").await;
    site.apply(&finding.fix).await;
    drop(crowd);
    site.gone(&finding).await;

    for (code, name) in [
        ("setting.autovacuum", "autovacuum"),
        ("setting.track_counts", "track_counts"),
        ("setting.full_page_writes", "full_page_writes"),
        ("setting.fsync", "fsync"),
    ] {
        configure(&site, name, "off").await;
        site.fix(code).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_standby_is_reported_as_replication_and_not_as_a_sender() {
    let mut primary = own_cluster(|builder| builder);
    install(&primary.url()).await;
    let standby = primary.standby().unwrap();
    let site = Site::at(&primary.url()).await;
    let (role, role_url) = site.role().await;
    site.sql(&format!("SELECT vtq.create_queue('q'), vtq.grant('q', '{role}', 'read')")).await;

    let finding = site.finding_at(&standby.url(), "server.standby").await;
    let hosts = format!("@127.0.0.1:{},", standby.port());
    let both = format!("{}?{}", primary.url().replace('@', &hosts), finding.fix.rsplit(' ').next().unwrap());
    site.wait(&both, &finding.code, false).await;

    configure(&site, "synchronous_standby_names", "nobody").await;
    site.fix("replication.standby_missing").await;

    configure(&site, "synchronous_standby_names", "*").await;
    site.until("SELECT sync_state = 'sync' FROM pg_stat_replication").await;
    let replica = connect(&standby.url()).await;
    replica.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    // The first sender waits for the standby, and the second waits for the unique key of the first.
    let mut senders = Vec::new();
    for _ in 0..2 {
        let sender = connect(&site.url).await;
        let send = "SET synchronous_commit = remote_apply; SELECT vtq.send('q', '1', unique_key => 'k')";
        senders.push(tokio::spawn(async move { sender.batch_execute(send).await }));
    }
    site.until("EXISTS (SELECT FROM pg_locks WHERE waitstart < clock_timestamp() - interval '1.1 s')").await;

    let stalled = site.finding("replication.stalled").await;
    for url in [&site.url, &role_url] {
        let ended = site.doctor(url, &[]).await;
        assert!(ended.stdout.contains("synchronous replication"), "{ended:?}");
        assert!(ended.code == Some(1) && !ended.stdout.contains("pg_terminate_backend"), "{ended:?}");
    }
    replica.batch_execute("SELECT pg_wal_replay_resume()").await.unwrap();
    for sender in senders {
        sender.await.unwrap().unwrap();
    }
    site.gone(&stalled).await;

    let hidden = site.finding_at(&role_url, "replication.not_visible").await;
    site.apply(&hidden.fix).await;
    site.wait(&role_url, &hidden.code, false).await;
}
