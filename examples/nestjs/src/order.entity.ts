import { Column, CreateDateColumn, Entity, PrimaryGeneratedColumn } from 'typeorm';

@Entity()
export class Order {
  @PrimaryGeneratedColumn()
  id!: number;

  @Column()
  cents!: number;

  @Column({ default: false })
  isPaid!: boolean;

  @CreateDateColumn({ type: 'timestamptz' })
  createdAt!: Date;
}
