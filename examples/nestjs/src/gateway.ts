import { Injectable } from '@nestjs/common';

/** Stands for a payment provider's client. */
@Injectable()
export class Gateway {
  async charge(cents: number, requestId: string): Promise<void> {
    console.log(`Charged ${cents} cents for request ${requestId}`);
  }
}
