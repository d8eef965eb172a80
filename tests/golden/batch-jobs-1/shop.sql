BEGIN TRANSACTION;
CREATE TABLE "orders" /* Created by JdbcSink */ ("day" INTEGER, "n" INTEGER);
INSERT INTO "orders" VALUES(1,10);
CREATE TABLE "t" /* Created by JdbcSink */ ("n" INTEGER, "window_id" BIGINT);
INSERT INTO "t" VALUES(10,1);
CREATE TABLE window_ledger (
	pipeline VARCHAR(200) NOT NULL, 
	sink VARCHAR(200) NOT NULL, 
	log_id VARCHAR(36) NOT NULL, 
	window_id BIGINT NOT NULL, 
	digest VARCHAR(64) NOT NULL, 
	run_id VARCHAR(36) NOT NULL, 
	target TEXT NOT NULL, 
	mode TEXT NOT NULL, 
	positions TEXT NOT NULL, 
	skips INTEGER NOT NULL, 
	updated_at DATETIME NOT NULL, 
	PRIMARY KEY (pipeline, sink)
);
INSERT INTO "window_ledger" VALUES('windowed.once','orders','17c65347-2a9f-525a-9fe2-f807de58d7a0',1,'bb1cc40fe7802bfc6a885441da87395606a9269bf63e54076fc7d3dc715e24c1','e2c1b173-b2e1-496e-9393-3f436f63ef14','table orders','append','{"": {"claims": [{"claim": {"is_keyless": true, "site": {"address": "sqlite:////srv/jobs/shop.db", "schema": "main"}, "source": {"address": ""}}, "tables": ["orders"]}], "own_types": true}, "write_once": {"creation": null, "creator": null, "first_overwrite": null, "format": 1, "ledger_id": "17a1b9e8b67c460283c86a5a1f98e53a", "overwrite_receipt": "", "overwrites": "eJyLjgUAARUAuQ==", "partition_columns": {}, "replaced": "eJyLjgUAARUAuQ==", "reset_at": 0, "runs": "eJyLjlYyUEgtjSnJzc9TitUB8QyhdHSMUqpxkkGyiYlRjJIOkJeSWAlkxCjlxQBVVNfqGIIEjU3MUywsDJJMTI2SgOKxCENiAZfKGLQ=", "turn": null, "unknown_at": 0}}',0,'2027-01-02 20:32:19.836055');
INSERT INTO "window_ledger" VALUES('job','out','bc21029a-a33a-5da9-b725-d328e2507e4a',1,'35a8228d4ebd1566cb283f58b33f180df111a2413d6d746fab54dd80e9a434a6','93a48771-33ec-4d5b-a54b-8a5b437db1c2','table t','replace_window in window_id','{"": {"claims": [{"claim": {"site": {"address": "sqlite:////srv/jobs/shop.db", "schema": "main"}, "source": {"address": ""}}, "tables": ["t"]}], "own_types": true}, "write_once": {"first": 1, "salt": "7ee84408f0764ed69abdff916ab00dc8"}}',0,'2027-01-02 20:32:19.935279');
INSERT INTO "window_ledger" VALUES('job','out/run/mon.39c17b50e59d6baa606fcce15bba5f2b','bc21029a-a33a-5da9-b725-d328e2507e4a',1,'71181fcbb2438cf7ece02d6fa9c8181a4ece4fe23b3cc9896e41cadfe3851195','93a48771-33ec-4d5b-a54b-8a5b437db1c2','table t','replace_window in window_id','{"": {"written": {"t": {"count": 1, "ends": {"n": ["4a44dc15", "4a44dc15"]}}}}, "write_once": {"run": "mon", "written": true}}',0,'2027-01-02 20:32:19.971840');
COMMIT;
