CREATE TABLE IF NOT EXISTS notes (id serial, body text);
INSERT INTO notes (body) SELECT 'first note' WHERE NOT EXISTS (SELECT FROM notes);
