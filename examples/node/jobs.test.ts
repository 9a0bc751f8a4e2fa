import { rejects } from 'node:assert/strict';
import { test } from 'node:test';
import { PermanentError } from 'vtq-postgres';
import { run } from 'vtq-postgres/testing';
import { charge } from './jobs.ts';

test('an order without an amount fails permanently', () => rejects(run(charge, { id: 1, cents: 0 }), PermanentError));
