import { Body, Controller, ParseIntPipe, Post } from '@nestjs/common';
import { EntityManager } from 'typeorm';

import { chargeOrder } from './jobs';
import { Order } from './order.entity';
import { REQUEST_ID, RequestId } from './request-id';

@Controller('orders')
export class OrdersController {
  constructor(
    private readonly manager: EntityManager,
    private readonly requestId: RequestId,
  ) {}

  @Post()
  create(@Body('cents', ParseIntPipe) cents: number): Promise<Order> {
    return this.manager.transaction(async (tx) => {
      const order = await tx.save(tx.create(Order, { cents }));
      await chargeOrder.enqueue(tx, { orderId: order.id }, { headers: { [REQUEST_ID]: this.requestId.value } });
      return order;
    });
  }
}
