import { Module } from '@nestjs/common';
import { TypeOrmModule } from '@nestjs/typeorm';
import { App } from 'vtq-postgres';

import { Gateway } from './gateway';
import { Order } from './order.entity';
import { OrdersController } from './orders.controller';
import { PaymentsService } from './payments.service';

@Module({
  imports: [TypeOrmModule.forRoot({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Order] })],
  controllers: [OrdersController],
  providers: [{ provide: App, useFactory: () => new App() }, Gateway, PaymentsService],
})
// eslint-disable-next-line @typescript-eslint/no-extraneous-class -- A Nest module is an empty class.
export class AppModule {}
