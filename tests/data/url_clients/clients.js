// Use the URL in the environment with Node's clients, as their manuals say. Prints each name, a tab and its error.
const assert = require("assert");
const url = process.env[process.argv[2]];
const failure = (client) => new Promise((_, reject) => client.on("error", reject));
const unlessFails = (client, work) => Promise.race([failure(client), work(client)]);

const sql = (client) => ({
  knex: () => require("knex")({ client, connection: url, log: { warn() {} } }).raw("SELECT 1"),
  Sequelize: () => new (require("sequelize").Sequelize)(url, { logging: false }).authenticate(),
});
const clients = {
  redis: {
    ioredis: () => unlessFails(new (require("ioredis"))(url), (client) => client.set("key", 1)),
    "node-redis": () =>
      unlessFails(require("redis").createClient({ url }), async (client) => (await client.connect()).set("key", "1")),
    BullMQ: () => {
      const { Queue, QueueEvents, Worker } = require("bullmq");
      const options = { connection: { url } };
      return unlessFails(new Queue("new", options), async (queue) => {
        new Worker("new", async (job) => 2 * job.data, options).on("error", () => {});
        const events = new QueueEvents("new", options).on("error", () => {});
        await events.waitUntilReady();
        assert.equal(await (await queue.add("double", 21)).waitUntilFinished(events), 42);
        await queue.getWorkers();
      });
    },
    Bull: () =>
      unlessFails(new (require("bull"))("old", url), async (queue) => {
        queue.process(async (job) => 2 * job.data);
        assert.equal(await (await queue.add(21)).finished(), 42);
      }),
  },
  postg: { pg: () => new (require("pg").Pool)({ connectionString: url }).query("SELECT 1"), ...sql("pg") },
  mysql: { mysql2: () => require("mysql2/promise").createPool(url).query("SELECT 1"), ...sql("mysql2") },
};

// A client that has failed goes on trying.
process.on("unhandledRejection", () => {});
(async () => {
  for (const [name, use] of Object.entries(clients[url.slice(0, 5)])) {
    const timeout = new Promise((_, reject) => setTimeout(reject, 60000, "no answer"));
    const error = await Promise.race([(async () => use())(), timeout]).then(() => "", String);
    console.log(`${name}\t${error.replace(/\s+/g, " ")}`);
  }
  process.exit();
})();
