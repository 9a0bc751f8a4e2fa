// The jobs of an order service. place-orders.ts enqueues them, and `npx vtq-postgres start jobs.ts` runs them.
import { App, PermanentError } from 'vtq-postgres';

export interface Order {
  id: number;
  cents: number;
}

export const app = new App();

export const charge = app.job('charge', { queue: 'orders', backoff: { base: '1s' } }, ({ id, cents }: Order, ctx) => {
  if (cents <= 0) throw new PermanentError(`order ${id} has no amount`);
  if (id % 10 === 0 && ctx.attempt === 1) throw new Error('the payment gateway is busy');
  console.log(`charged ${cents} cents for order ${id}`);
});

app.job('nightly-report', { queue: 'orders', schedule: '0 3 * * *' }, () => {
  console.log('sending the nightly report');
});
