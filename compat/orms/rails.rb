# Active Record migrates, loads fixtures and works through models. Its schema.rb must load and be dumped the same again.
require "active_record"
require "active_record/fixtures"

ActiveRecord::Base.establish_connection
db = ActiveRecord::Base.connection
ActiveRecord::Schema.define(version: 1) do
  enable_extension "pgcrypto"
  create_table :people, comment: "customers" do |t|
    t.string :mail, null: false, index: { unique: true }
    t.uuid :key, default: -> { "gen_random_uuid()" }
    t.text :tags, array: true, default: [], index: { using: :gin }
    t.jsonb :data, default: {}
    t.bigint :visits, default: 0
    t.timestamps default: -> { "CURRENT_TIMESTAMP" }
    t.index "lower(mail)", where: "visits > 0"
  end
  create_table :sales do |t|
    t.references :person, foreign_key: { on_delete: :cascade }
    t.integer :price
    t.check_constraint "price IS NOT NULL"
  end
  change_column :sales, :price, :decimal, precision: 8, scale: 2, default: 1.5
  rename_table :sales, :orders
end

class Person < ActiveRecord::Base; has_many :orders; end
class Order < ActiveRecord::Base; belongs_to :person; end

db.insert_fixtures_set({ "orders" => [{ "person_id" => 7 }], "people" => [{ "id" => 7, "mail" => "a" }] }, %w[people orders])
db.reset_pk_sequence!("people")
person = Person.create!(mail: "b", tags: %w[x], orders: [Order.new(price: 2)])
person.with_lock { person.increment!(:visits) }
Person.upsert({ mail: "a", visits: 5 }, unique_by: :mail)
raise unless Person.joins(:orders).group(:id, :visits).sum(:price) == { [7, 5] => 1.5, [8, 1] => 2 }

dump = -> { ActiveRecord::SchemaDumper.dump(db, StringIO.new).string }
puts schema = dump.call
eval schema
raise if schema.include?("Could not") || dump.call != schema
