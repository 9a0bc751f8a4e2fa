//! `vtq doctor`.

/// Diagnose problems, and show how to fix them.
///
/// Checks the server, the schema, the workers and the queues. For each problem it shows the consequence and a fix, in which
/// you replace words in capitals such as COMMAND. It changes nothing, and scans no table. A check that cannot run is
/// reported too. In psql: SELECT * FROM vtq.doctor().
///
/// Exits with 0 if there are at most notes, with 1 if something needs attention, and with 2 if the database is unavailable
/// or a queue does not exist.
#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    /// The queues [default: all]
    #[arg(value_name = "QUEUE")]
    pub(crate) queues: Vec<vtq::QueueName>,
}
