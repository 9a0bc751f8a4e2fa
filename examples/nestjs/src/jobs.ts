import { declareJob } from 'vtq-postgres/sender';

export const chargeOrder = declareJob<{ orderId: number }>('charge-order', { queue: 'orders', maxAttempts: 3 });

export const deleteUnpaid = declareJob('delete-unpaid', { queue: 'orders', schedule: '0 3 * * *' });
