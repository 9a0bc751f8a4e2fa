-- vtq._declaration: the stored values that came from an application's code. See sql/admin/declared_values.sql.
CREATE TABLE vtq._declaration (
    queue text NOT NULL,
    type text NOT NULL,
    name text NOT NULL,
    value jsonb NOT NULL,
    declared_at timestamptz NOT NULL,
    CONSTRAINT _declaration_pk PRIMARY KEY (queue, type, name)
);

COMMENT ON TABLE vtq._declaration IS 'The queues, options, subscriptions and schedules that applications have declared. Only doctor uses it.';
COMMENT ON COLUMN vtq._declaration.value IS 'The declared value, without payloads. A JSON null if a schedule was removed.';
COMMENT ON COLUMN vtq._declaration.declared_at IS 'When a migration or a starting worker last declared it.';
