CREATE TABLE products (name text PRIMARY KEY);
CREATE TABLE orders (id uuid PRIMARY KEY, product text NOT NULL REFERENCES products);
INSERT INTO products VALUES ('cherry'), ('Banana'), ('apple');
