import { App } from 'vtq-postgres';

export const app = new App();
export const welcome = app.job('welcome', ({ to }) => console.log(`Welcome, ${to}`));
