// The roles of the pg-boss scenario. The first argument names one.
import { PgBoss } from "pg-boss";

const boss = new PgBoss(process.env.DATABASE_URL);
const queues = ["shared", "own"];

async function record([job]) {
  if (job.data.number % 10 === 0 && job.retryCount === 0) throw new Error("the first attempt fails");
  await boss.getDb().executeSql("INSERT INTO done VALUES ($1, $2)", [job.data.number, process.pid]);
}

const roles = {
  async create() {
    await boss.createQueue("shared");
    await boss.createQueue("own", { partition: true });
    await boss.createQueue("short", { partition: true, policy: "short" });
  },
  async work() {
    const options = { includeMetadata: true, localConcurrency: 2, pollingIntervalSeconds: 0.5 };
    for (const queue of queues) await boss.work(queue, options, record);
    console.log("working");
    await new Promise((resolve) => boss.once("stopped", resolve));
  },
  async send(from, to, keys) {
    for (let number = from; number < to; number++) {
      await boss.send(queues[number % 2], { number });
      await boss.send("short", {}, { singletonKey: `key${number % keys}` });
    }
  },
  async drop() {
    await boss.supervise();
    await boss.deleteQueue("short");
  },
};

await boss.start();
await roles[process.argv[2]](...process.argv.slice(3).map(Number));
await boss.stop();
