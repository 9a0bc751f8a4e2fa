import { Injectable } from '@nestjs/common';
import { EntityManager, LessThan } from 'typeorm';
import { App } from 'vtq-postgres';

import { Gateway } from './gateway';
import { chargeOrder, deleteUnpaid } from './jobs';
import { Order } from './order.entity';

const WEEK_MS = 7 * 24 * 60 * 60 * 1000;

@Injectable()
export class PaymentsService {
  constructor(
    jobs: App,
    private readonly manager: EntityManager,
    private readonly gateway: Gateway,
  ) {
    jobs.handle(chargeOrder, ({ orderId }) => this.charge(orderId));
    jobs.handle(deleteUnpaid, () => this.deleteUnpaid());
  }

  async charge(id: number): Promise<void> {
    const order = await this.manager.findOneByOrFail(Order, { id });
    if (order.isPaid) return;
    await this.gateway.charge(order.cents);
    await this.manager.update(Order, id, { isPaid: true });
  }

  async deleteUnpaid(): Promise<void> {
    await this.manager.delete(Order, { isPaid: false, createdAt: LessThan(new Date(Date.now() - WEEK_MS)) });
  }
}
