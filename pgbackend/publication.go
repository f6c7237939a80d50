package pgbackend

import (
	"context"
	"fmt"
)

// A publication of all tables, or of a schema, also covers the tables that are created later. A subscriber that lacks
// one of them stops at its first row, and then gets no more of the application's data either.

const (
	// PostgreSQL 15 has added publications of a schema. An older server refuses a statement that names their catalog.
	publishesSchemasSQL = "SELECT to_regclass('pg_catalog.pg_publication_namespace') IS NOT NULL"

	publicationSQL = "SELECT coalesce(min(pubname::text), '') FROM pg_publication WHERE puballtables"
	orOfSchemaSQL  = ` OR oid IN (
		SELECT pnpubid FROM pg_publication_namespace JOIN pg_namespace n ON n.oid = pnnspid WHERE nspname = (parse_ident($1))[1])`
)

// A publishedError names a publication that would cover new tables.
type publishedError struct{ publication string }

func (e publishedError) Error() string {
	return fmt.Sprintf("the publication %q would cover them, and a subscriber that lacks them stops replicating", e.publication)
}

// checkUnpublished returns a publishedError if a publication would cover a new table in the schema.
func (db *database) checkUnpublished(ctx context.Context) error {
	schemas, err := queryRow[yes](ctx, db, publishesSchemasSQL)
	if err != nil {
		return err
	}
	sql, args := publicationSQL, []any{}
	if schemas.Yes {
		sql, args = sql+orOfSchemaSQL, []any{db.schema}
	}
	publication, err := queryRow[struct{ Name string }](ctx, db, sql, args...)
	if err != nil || publication.Name == "" {
		return err
	}
	return publishedError{publication.Name}
}
