import { Module } from '@nestjs/common';
import { TypeOrmModule } from '@nestjs/typeorm';

import { Gateway } from './gateway';
import { JobsService } from './jobs.service';
import { Order } from './order.entity';
import { OrdersController } from './orders.controller';
import { PaymentsService } from './payments.service';
import { RequestId } from './request-id';

@Module({
  imports: [TypeOrmModule.forRoot({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Order] })],
  controllers: [OrdersController],
  providers: [Gateway, JobsService, PaymentsService, RequestId],
})
// eslint-disable-next-line @typescript-eslint/no-extraneous-class -- A Nest module is an empty class.
export class AppModule {}
