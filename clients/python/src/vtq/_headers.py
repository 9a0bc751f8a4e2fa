"""The names of the headers that have a meaning to vtq."""

KIND_HEADER = "vtq_kind"
TOPIC_HEADER = "vtq_topic"
BATCH_HEADER = "vtq_batch_id"
BATCH_SUMMARY_HEADER = "vtq_batch_summary"
# Only this package reads it, so it is an ordinary header, which a resend also copies.
UNSET_HEADER = "pydantic_unset"
