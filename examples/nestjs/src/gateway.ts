import { Injectable } from '@nestjs/common';

/** Stands for a payment provider's client. */
@Injectable()
export class Gateway {
  async charge(cents: number): Promise<void> {
    console.log(`Charged ${cents} cents`);
  }
}
