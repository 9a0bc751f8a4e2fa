import { Body, Controller, ParseIntPipe, Post } from '@nestjs/common';
import { EntityManager } from 'typeorm';

import { chargeOrder } from './jobs';
import { Order } from './order.entity';

@Controller('orders')
export class OrdersController {
  constructor(private readonly manager: EntityManager) {}

  @Post()
  create(@Body('cents', ParseIntPipe) cents: number): Promise<Order> {
    return this.manager.transaction(async (tx) => {
      const order = await tx.save(tx.create(Order, { cents }));
      await chargeOrder.enqueue(tx, { orderId: order.id });
      return order;
    });
  }
}
