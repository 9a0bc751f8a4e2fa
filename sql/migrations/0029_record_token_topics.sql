-- 0029 record_token_topics: a token can be limited to topics.

ALTER TABLE vtq._token ADD COLUMN IF NOT EXISTS topics text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN vtq._token.topics IS 'The topic patterns that a limited token may publish to.';
