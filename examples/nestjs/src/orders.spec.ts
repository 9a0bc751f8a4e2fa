import type { INestApplication } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import request from 'supertest';
import { DataSource, EntityManager } from 'typeorm';
import { runJobs, withRollback } from 'vtq-postgres/testing';

import { AppModule } from './app.module';
import { Gateway } from './gateway';
import { chargeOrder, deleteUnpaid } from './jobs';
import { JobsService } from './jobs.service';
import { Order } from './order.entity';

const db = new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Order] });
beforeAll(() => db.initialize());
afterAll(() => db.destroy());

/** Starts the application on a transaction that is rolled back. */
function withShop(gateway: Gateway, check: (nest: INestApplication, tx: EntityManager) => Promise<void>): Promise<void> {
  return withRollback(db, async (tx) => {
    const module = await Test.createTestingModule({ imports: [AppModule] })
      .overrideProvider(EntityManager)
      .useValue(tx)
      .overrideProvider(Gateway)
      .useValue(gateway)
      .compile();
    const nest = await module.createNestApplication().init();
    await check(nest, tx).finally(() => nest.close());
  });
}

test('an order is paid', () =>
  withShop({ charge: jest.fn() }, async (nest, tx) => {
    const { body } = await request(nest.getHttpServer()).post('/orders').send({ cents: 500 }).expect(201);

    await runJobs(tx, nest.get(JobsService).app);

    expect(await tx.findOneBy(Order, { id: body.id })).toMatchObject({ isPaid: true });
  }));

test('each job has the request ID of its order', async () => {
  const charge = jest.fn();
  await withShop({ charge }, async (nest, tx) => {
    for (const id of ['a', 'b']) await request(nest.getHttpServer()).post('/orders').set('X-Request-Id', id).send({ cents: 500 }).expect(201);

    await runJobs(tx, nest.get(JobsService).app);
  });

  expect(charge.mock.calls).toEqual([[500, 'a'], [500, 'b']]);
});

test('a declined payment is retried, and then dead-lettered', () =>
  withShop({ charge: () => Promise.reject(new Error('declined')) }, async (nest, tx) => {
    await request(nest.getHttpServer()).post('/orders').send({ cents: 500 }).expect(201);

    expect(await runJobs(tx, nest.get(JobsService).app, { skipDelays: true })).toMatchObject({ retried: 2, dead: 1 });

    expect(await chargeOrder.deadLetters(tx)).toMatchObject([{ attempts: 3, error: { message: 'declined' } }]);
  }));

test('the scheduled job deletes old unpaid orders', () =>
  withShop({ charge: jest.fn() }, async (nest, tx) => {
    const { id } = await tx.save(Order, { cents: 500, createdAt: new Date(0) });
    await deleteUnpaid.enqueue(tx);

    await runJobs(tx, nest.get(JobsService).app);

    expect(await tx.existsBy(Order, { id })).toBe(false);
  }));
