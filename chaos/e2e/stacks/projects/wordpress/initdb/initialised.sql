-- Has one row for each time that the initial scripts ran on this data directory.
CREATE TABLE IF NOT EXISTS initialised (at TIMESTAMP);
INSERT INTO initialised VALUES (NOW());
