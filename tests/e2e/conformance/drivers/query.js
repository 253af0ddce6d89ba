// Usage: node query.js DRIVER SQL. Prints the first row's last value, from $DATABASE_URL.
const url = process.env.DATABASE_URL;
const [driver, sql] = process.argv.slice(2);
const isMysql = url.startsWith("mysql:");
const ssl = { rejectUnauthorized: false };

// Prisma's client leaves the URL and the connections to its adapter.
async function throughAdapter(factory) {
  const adapter = await factory.connect();
  const { rows } = await adapter.queryRaw({ sql, args: [], argTypes: [] });
  await adapter.dispose();
  return rows;
}

const drivers = {
  async pg() {
    const { Pool } = await import("pg");
    const pool = new Pool({ connectionString: url });
    const { rows } = await pool.query({ text: sql, rowMode: "array" });
    await pool.end();
    return rows;
  },
  async mysql2() {
    const { createPool } = await import("mysql2/promise");
    const pool = createPool(url);
    const [rows] = await pool.query({ sql, rowsAsArray: true });
    await pool.end();
    return rows;
  },
  async sequelize() {
    const { Sequelize } = await import("sequelize");
    const sequelize = isMysql
      ? new Sequelize(url.split("?")[0], { dialectOptions: { ssl }, logging: false })
      : new Sequelize(url, { logging: false });
    const [rows] = await sequelize.query(sql);
    await sequelize.close();
    return rows.map(Object.values);
  },
  async typeorm() {
    const { DataSource } = await import("typeorm");
    const options = isMysql ? { type: "mysql", url, ssl } : { type: "postgres", url };
    const source = await new DataSource(options).initialize();
    const rows = await source.query(sql);
    await source.destroy();
    return rows.map(Object.values);
  },
  async slonik() {
    const { createPool, sql: tag } = await import("slonik");
    const pool = await createPool(`${url}&sslmode=no-verify`);
    const template = Object.freeze(Object.assign([sql], { raw: Object.freeze([sql]) }));
    const rows = await pool.any(tag.unsafe(template));
    await pool.end();
    return rows.map(Object.values);
  },
  async "prisma-pg"() {
    const { PrismaPg } = await import("@prisma/adapter-pg");
    return throughAdapter(new PrismaPg({ connectionString: url }));
  },
  async "prisma-mariadb"() {
    const { PrismaMariaDb } = await import("@prisma/adapter-mariadb");
    return throughAdapter(new PrismaMariaDb(url));
  },
};

console.log((await drivers[driver]())[0].at(-1));
