-- The tables of the application. A real service creates them in its migrations.

CREATE TABLE IF NOT EXISTS users (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    email text NOT NULL UNIQUE,
    credit_cents bigint NOT NULL DEFAULT 0
);

-- The tasks that have had their effect.
CREATE TABLE IF NOT EXISTS finished_tasks (
    idempotency_key text PRIMARY KEY
);

-- The read model. A row without a status stands for a deleted entity (tombstone).
CREATE TABLE IF NOT EXISTS onboardings (
    user_id bigint PRIMARY KEY,
    revision bigint NOT NULL,
    status text
);

CREATE INDEX IF NOT EXISTS onboardings_by_status ON onboardings (status, user_id);
