-- An endpoint can belong to a customer of the application.

ALTER TABLE endpoints ADD COLUMN owner text;
