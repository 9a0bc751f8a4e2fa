import { Injectable } from '@nestjs/common';
import { EntityManager, LessThan } from 'typeorm';

import { Gateway } from './gateway';
import { Order } from './order.entity';
import { RequestId } from './request-id';

const WEEK_MS = 7 * 24 * 60 * 60 * 1000;

/** It is request-scoped, because one of its dependencies is. */
@Injectable()
export class PaymentsService {
  constructor(
    private readonly manager: EntityManager,
    private readonly gateway: Gateway,
    private readonly requestId: RequestId,
  ) {}

  async charge(id: number): Promise<void> {
    const order = await this.manager.findOneByOrFail(Order, { id });
    if (order.isPaid) return;
    await this.gateway.charge(order.cents, this.requestId.value);
    await this.manager.update(Order, id, { isPaid: true });
  }

  async deleteUnpaid(): Promise<void> {
    await this.manager.delete(Order, { isPaid: false, createdAt: LessThan(new Date(Date.now() - WEEK_MS)) });
  }
}
