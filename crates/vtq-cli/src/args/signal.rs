//! `vtq signal`.

/// Send a named value to a job that waits for it.
///
/// The signal can arrive before or during the wait, and dead letters accept signals too. A repeated signal succeeds, and the
/// job keeps the first value. Exits with 1 if the job has seen its wait time out, is completed, or does not exist.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "vtq signal [OPTIONS] <QUEUE/ID> <NAME> [VALUE]\n       vtq signal [OPTIONS] --unique-key <KEY> <QUEUE> <NAME> [VALUE]",
    after_help = "\
Examples:
  vtq signal orders/7 paid
  vtq signal orders paid --unique-key order-7
  vtq signal orders 7 approved '{\"by\": \"ann\"}'"
)]
pub(crate) struct SignalArgs {
    /// The message as QUEUE/ID or QUEUE ID, the name of the signal, and its JSON value [default: null]
    ///
    /// The value `-` is read from standard input. Arguments are visible in `ps`, so send secrets that way.
    #[arg(required = true, num_args = 1.., value_name = "QUEUE/ID NAME VALUE", allow_negative_numbers = true)]
    pub(crate) words: Vec<String>,
    /// Send it to the job with this unique key. Name only the queue, without an ID
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
}
