// RDS Proxy pins a connection after certain statements. It ignores what a stored function does.
// https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/rds-proxy-pinning.html

import assert from 'node:assert/strict';
import { test } from 'node:test';

import pg from 'pg';
import { App } from 'vtq-postgres';
import { drain } from 'vtq-postgres/testing';
import { z } from 'zod';

import { libraries } from './libraries.js';
import { database } from './support.js';

const PINS = /^\s*(SET|RESET|PREPARE|DECLARE|LISTEN)\b|\b(set_config|nextval|setval|pg_(try_)?advisory_lock)\(/i;

const main = await database();

for (const library of ['pg', 'kysely']) {
  test(`calls that check their transaction on ${library} send nothing that pins`, async (t) => {
    const { db, transaction } = libraries[library](main);
    const app = new App({ databaseUrl: main.databaseUrl });
    const schema = z.number().refine(async () => true);
    const job = app.job('job', { schema }, (_, ctx) => transaction((connection) => ctx.step('write', () => 1, { connection })));
    await app.migrate();
    const { mock } = t.mock.method(pg.Client.prototype, 'query');

    await job.enqueue(db, 1);
    await transaction((tx) => Promise.all([job.enqueue(tx, 2), job.enqueue(tx, 3)]));
    assert.equal((await drain(app)).done, 3);

    const statements = mock.calls.map(({ arguments: [statement] }) => statement.text ?? statement);
    assert.ok(statements.some((statement) => statement.includes('vtq.step_save')));
    assert.deepEqual(statements.filter((statement) => PINS.test(statement)), []);
  });
}
